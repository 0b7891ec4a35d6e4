{{- if (.Values.monitoring).enabled }}
{{- $labels := merge (dict "app.kubernetes.io/name" "rafka" "app.kubernetes.io/instance" .Release.Name) (.Values.monitoring.labels | default dict) | toJson }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/instance: {{ quote .Release.Name }}, app.kubernetes.io/name: rafka}
  podMetricsEndpoints:
    - port: metrics
      # The rules of `rafka metrics` select the job rafka, and expect only brokers and the probe in it.
      relabelings:
        - {targetLabel: job, replacement: rafka}
        - {sourceLabels: [__meta_kubernetes_pod_container_name], regex: operator, targetLabel: job, replacement: rafka-operator}
{{- if .Values.operator.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{ $labels }}
spec:
  selector:
    matchExpressions: [{key: rafka.io/cluster, operator: Exists}]
  podMetricsEndpoints:
    - port: metrics
      {{- with .Values.monitoring.loginSecret }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
      relabelings:  # one job for each cluster, because the brokers' alerts aggregate by job
        - {sourceLabels: [__meta_kubernetes_pod_label_rafka_io_cluster], targetLabel: job}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-operator
  labels: {{ $labels }}
spec:
  {{- .Files.Get "files/operator-alerts.yaml" | nindent 2 }}
{{- end }}
{{- end }}
