{{- /* For Prometheus' operator. Without it: examples/monitoring/prometheus.yaml. */}}
{{- if .Values.monitoring.podMonitors.enabled }}
{{- $monitors := .Values.monitoring.podMonitors }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "thermocline.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    {{- with $monitors.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "thermocline.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ $monitors.interval }}
      # Keep the namespace label of per-cluster metrics, which names the StorageCluster's namespace.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "thermocline.name" . }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    {{- with $monitors.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if eq .Values.scope.kind "Namespace" }}
    matchNames: [{{ include "thermocline.namespace" . }}]
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions: [{key: thermocline.dev/node, operator: Exists}]
  podMetricsEndpoints:
    - port: http
      interval: {{ $monitors.interval }}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_label_thermocline_dev_cluster], targetLabel: cluster}
        - {sourceLabels: [__meta_kubernetes_pod_label_thermocline_dev_node], targetLabel: node}
{{- end }}
