{{- /* Instead of podmonitors.yaml, for a Prometheus that looks for ServiceMonitors alone. */}}
{{- if (.Values.monitoring.serviceMonitors).enabled }}
{{- $monitors := .Values.monitoring.serviceMonitors }}
{{- if .Values.monitoring.podMonitors.enabled }}
{{- fail "monitoring.podMonitors and monitoring.serviceMonitors scrape the same pods: enable only one of them" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "thermocline.name" . }}-metrics
  namespace: {{ .Release.Namespace }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "thermocline.selector" . | nindent 4 }}
  ports: [{name: http, port: 8080}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
  endpoints:
    - port: http
      interval: {{ $monitors.interval }}
      # Keep the namespace label of per-cluster metrics, which names the StorageCluster's namespace.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
    matchExpressions: [{key: thermocline.dev/cluster, operator: Exists}]
  endpoints:
    - port: http
      interval: {{ $monitors.interval }}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_label_thermocline_dev_cluster], targetLabel: cluster}
        - {sourceLabels: [__meta_kubernetes_pod_label_thermocline_dev_node], targetLabel: node}
{{- end }}
