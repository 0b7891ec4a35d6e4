{{- $before := (lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data | default dict }}
{{- if and .Release.IsUpgrade $before.VOTERS .Values.operator.enabled }}
{{- fail "this release is a plain cluster, which the operator would replace: set operator.enabled=false,cluster.enabled=true, and give the operator a release of its own" }}
{{- end }}
{{- if and .Values.cluster.id (or .Values.operator.enabled (not .Values.cluster.enabled)) }}
{{- fail "cluster.id is for a plain cluster, which has neither logins nor TLS: to have one, set operator.enabled=false,cluster.enabled=true" }}
{{- end }}
{{- if and .Values.cluster.enabled (not .Values.operator.enabled) }}
{{- $name := .Release.Name }}
{{- $labels := include "rafka.nodeLabels" . }}
{{- with .Values.cluster }}
{{- $id := required "cluster.id is required: make one with `rafka random-uuid`, and keep it with your values" .id }}
{{- if lt (int .nodes) (int .voters) }}
{{- fail "cluster.nodes must be at least cluster.voters" }}
{{- end }}
{{- $running := ((lookup "apps/v1" "StatefulSet" $.Release.Namespace $name).spec).replicas | default 0 | int }}
{{- if and (lt (int .nodes) $running) (ne (int .nodes) (int .drainedTo)) }}
{{- fail (printf "there are %d nodes: move the replicas off the last ones by `rafka balance --drain`, then set cluster.drainedTo=%d" $running (int .nodes)) }}
{{- end }}
{{- if and $running (gt (int .nodes) $running) (int .drainedTo) }}
{{- fail "the new nodes will get replicas: set cluster.drainedTo=0" }}
{{- end }}
{{- if and $before.VOTERS (or (ne $before.CLUSTER_ID $id) (ne $before.VOTERS (toString .voters))) }}
{{- fail (printf "cluster.id and cluster.voters cannot change: they are %s and %s" $before.CLUSTER_ID $before.VOTERS) }}
{{- end }}
{{- if and $before.VOTERS .isNew (not $before.FIRST_VOTERS) }}
{{- fail "this cluster is not new: set cluster.isNew=false, or voters that have all lost their volumes would form another" }}
{{- end }}
# Install this cluster only with `helm install` and `helm upgrade`. Under `helm template`, as Argo CD and Kustomize run
# it, the chart cannot see the running cluster, and does not refuse a change that loses data. Use the operator there.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
data:
  CLUSTER_ID: {{ quote $id }}
  VOTERS: {{ quote .voters }}
  FIRST_VOTERS: {{ .isNew | ternary (include "rafka.firstVoters" $) "" | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-settings
  labels: {{ $labels }}
data:
  server.properties: |
    {{- include "rafka.settings" $ | trim | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # no node is ready before the controllers have found one another
  selector: {{ $labels }}
  ports:
    - {name: clients, port: 9092}
    - {name: controller, port: 9093}
    - {name: metrics, port: 9644}
---
# The address for clients. Unlike the Service above, it leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-bootstrap
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  ports:
    - {name: clients, port: 9092}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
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
    - from: {{ prepend .allowFrom (dict "podSelector" dict) | toJson }}
      ports: [{port: 9092}, {port: 9644}]
    - from: [{podSelector: {matchLabels: {{ $labels }}}}]
      ports: [{port: 9093}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .nodes }}
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete}  # restart by `rafka health --wait`, which also asks the quorum
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .podAnnotations }}
    spec:
      enableServiceLinks: false  # a Service named kafka would add KAFKA_PORT and the like to the environment
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      imagePullSecrets:
        {{- range $.Values.image.pullSecrets }}
        - name: {{ quote . }}
        {{- end }}
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector: {{ toJson .nodeSelector }}
      tolerations: {{ toJson .tolerations }}
      topologySpreadConstraints:
        {{- range .spreadOver }}
        - maxSkew: 1
          topologyKey: {{ quote . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
        {{- end }}
      containers:
        - name: rafka
          image: {{ include "rafka.image" $ | quote }}
          command:
            - sh
            - -ec
            - |
              trap 'exit 143' TERM  # the kernel drops a signal for process 1 that has no handler
              export KAFKA_NODE_ID="${POD##*-}"
              export KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=PLAINTEXT://:9092
              export KAFKA_ADVERTISED_LISTENERS="$CLIENTS"
              voters=
              if [ "$KAFKA_NODE_ID" -lt "$VOTERS" ]; then
                KAFKA_PROCESS_ROLES=broker,controller
                KAFKA_LISTENERS="$KAFKA_LISTENERS,CONTROLLER://:9093"
                KAFKA_ADVERTISED_LISTENERS="$CLIENTS,$CONTROLLER"
                voters=--no-initial-controllers
                [ -z "$FIRST_VOTERS" ] || voters="--initial-controllers=$FIRST_VOTERS"
              fi
              config="--config /etc/rafka/image.properties --config /etc/rafka/settings/server.properties --config env:"
              if [ -n "$voters" ] && [ -n "$FIRST_VOTERS" ] && [ "$VOTERS" -gt 1 ]; then
                # The voters form a cluster only if all of them are empty. After a lost volume, one joins without a vote.
                export KAFKA_INITIAL_CONTROLLERS="$FIRST_VOTERS"
              else
                rafka format $config --ignore-formatted $voters
              fi
              exec rafka run $config
          envFrom:
            - configMapRef: {name: {{ $name }}}
            {{- range .envFromSecrets }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: CLIENTS, value: "PLAINTEXT://$(POD).{{ $name }}.{{ $.Release.Namespace }}.svc:9092"}
            - {name: CONTROLLER, value: "CONTROLLER://$(POD).{{ $name }}:9093"}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: metrics, containerPort: 9644}
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: 9644}  # so a drain waits until this pod has caught up
            periodSeconds: 5
          startupProbe:
            httpGet: {path: /healthz, port: 9644}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /healthz, port: 9644}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rafka}
            - {name: settings, mountPath: /etc/rafka/settings, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: settings, configMap: {name: {{ $name }}-settings}}
        - {name: scratch, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- if kindIs "string" .storage.className }}
        storageClassName: {{ quote .storage.className }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .storage.size }}}
{{- end }}
{{- end }}
