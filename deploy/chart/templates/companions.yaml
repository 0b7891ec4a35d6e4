{{- /* The programs that run beside a cluster. After `helm upgrade --reuse-values`, their values may be missing. */}}
{{- $programs := dict
  "console" (dict "words" (list "console") "port" 8080)
  "registry" (dict "words" (list "registry") "port" 8081)
  "probe" (dict "words" (list "slo" "probe") "port" 9644) }}
{{- range $component, $program := $programs }}
{{- $values := get $.Values $component | default dict }}
{{- if $values.enabled }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $labels := include "rafka.labels" (list $ $component) }}
{{- $isProbe := eq $component "probe" }}
{{- $address := printf "0.0.0.0:%d" $program.port }}
{{- $command := prepend $program.words "rafka" }}
{{- if $isProbe }}
{{- $command = append $command (printf "--metrics-listen=%s" $address) }}
{{- else }}
{{- $command = append $command (printf "--listen=%s" $address) }}
{{- range list "" ".svc" ".svc.cluster.local" }}
{{- $command = append $command (printf "--allow-host=%s.%s%s" $name $.Release.Namespace .) }}
{{- end }}
{{- end }}
{{- if not (or $values.userSecret $values.bootstrap) }}
{{- fail (printf "%s needs a cluster: set %s.userSecret to the Secret of a RafkaUser, or %s.bootstrap to an address" $component $component $component) }}
{{- end }}
{{- if $values.userSecret }}
{{- $command = append $command "--command-config=/etc/rafka/client/client.properties" }}
{{- end }}
{{- if and $isProbe $values.tlsSecret }}
{{- fail "probe.tlsSecret: the probe serves no HTTPS; leave it out" }}
{{- else if $values.tlsSecret }}
{{- $command = concat $command (list "--tls-cert=/etc/rafka/tls/tls.crt" "--tls-key=/etc/rafka/tls/tls.key") }}
{{- else if and $values.userSecret (not $isProbe) (not (regexMatch "--(tls-proxy|tls-cert|anonymous)" (toJson $values.args))) }}
{{- fail (printf "passwords would cross the pod network unencrypted: set %s.tlsSecret to a Secret with tls.crt and tls.key, or %s.args={--tls-proxy} if an ingress ends TLS" $component $component) }}
{{- end }}
{{- with $values.bootstrap }}
{{- $command = append $command (printf "--bootstrap=%s" .) }}
{{- end }}
{{- $container := dict "name" $component "command" (concat $command ($values.args | default list)) "envFrom" list }}
{{- $_ := set $container "ports" (list (dict "name" ($isProbe | ternary "metrics" "http") "containerPort" $program.port)) }}
{{- $_ = set $container "readinessProbe" (dict "tcpSocket" (dict "port" $program.port) "periodSeconds" 5) }}
{{- range $values.envFromSecrets }}
{{- $_ = set $container "envFrom" (append $container.envFrom (dict "secretRef" (dict "name" .))) }}
{{- end }}
{{- $volumes := list (dict "name" "scratch" "emptyDir" dict) }}
{{- $mounts := list (dict "name" "scratch" "mountPath" "/tmp") }}
{{- with $values.userSecret }}
{{- $volumes = append $volumes (dict "name" "client" "secret" (dict "secretName" .)) }}
{{- $mounts = append $mounts (dict "name" "client" "mountPath" "/etc/rafka/client" "readOnly" true) }}
{{- end }}
{{- with $values.tlsSecret }}
{{- $volumes = append $volumes (dict "name" "tls" "secret" (dict "secretName" .)) }}
{{- $mounts = append $mounts (dict "name" "tls" "mountPath" "/etc/rafka/tls" "readOnly" true) }}
{{- end }}
{{- $_ = set $container "volumeMounts" $mounts }}
---
{{ include "rafka.deployment" (list $ $component $values $container (dict "automountServiceAccountToken" false "volumes" $volumes)) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  ports:
    - {name: http, port: {{ $program.port }}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  podSelector:
    matchLabels: {{ $labels }}
  ingress:
    - from: {{ prepend ($values.allowFrom | default list) (dict "podSelector" dict) | toJson }}
      ports: [{port: {{ $program.port }}}]
{{- end }}
{{- end }}
