{{- define "thermocline.name" -}}
{{- if contains "thermocline" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-thermocline" .Release.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "thermocline.selector" -}}
app.kubernetes.io/name: thermocline-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* A version may contain "+" (Flux appends a revision) and may be longer than a label value. */}}
{{- define "thermocline.labelValue" -}}
{{ . | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- end }}

{{- define "thermocline.labels" -}}
{{ include "thermocline.selector" . }}
app.kubernetes.io/version: {{ include "thermocline.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "thermocline.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}

{{- define "thermocline.account" -}}
{{ .Values.serviceAccount.name | default (include "thermocline.name" .) }}
{{- end }}

{{- define "thermocline.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "thermocline.namespace" -}}
{{ .Values.scope.namespace | default .Release.Namespace }}
{{- end }}

{{- /* The value is missing after `helm upgrade --reuse-values` from a chart without it, which counts as "auto". */}}
{{- define "thermocline.podSecurityContext" -}}
{{- $fixed := not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- if kindIs "bool" .Values.fixedUser }}{{ $fixed = .Values.fixedUser }}{{ end -}}
runAsNonRoot: true
{{- if $fixed }}
runAsUser: 65532
runAsGroup: 65532
{{- if or .Values.backupClaim (.Values.scratch).volume }}
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
{{- end }}
{{- end }}
seccompProfile: {type: RuntimeDefault}
{{- end }}
