{{- if .Values.monitoring.rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "thermocline.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    {{- with .Values.monitoring.rules.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- $spec := .Files.Get "files/alerts.yaml" | replace "docs/runbooks.md#" (printf "%sdocs/runbooks.md#" .Values.monitoring.rules.source) | fromYaml }}
{{- range $group := $spec.groups }}
{{- $rules := list }}
{{- range $group.rules }}
{{- $override := get $.Values.monitoring.rules.overrides .alert | default dict }}
{{- if not $override.disabled }}{{ $rules = append $rules (mergeOverwrite . (omit $override "disabled")) }}{{ end }}
{{- end }}
{{- $_ := set $group "rules" $rules }}
{{- end }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
