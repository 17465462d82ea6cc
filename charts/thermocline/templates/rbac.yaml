{{- if .Values.rbac.create }}
{{- $name := include "thermocline.name" . }}
{{- $subject := printf "{kind: ServiceAccount, name: %s, namespace: %s}" (include "thermocline.account" .) .Release.Namespace }}
{{- $rights := .Files.Get "files/rights.yaml" | fromYaml }}
{{- $one := eq .Values.scope.kind "Namespace" }}
# What a fleet is made of, where its objects are. No Secrets.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $one | ternary "Role" "ClusterRole" }}
metadata:
  name: {{ $name }}
  {{- if $one }}
  namespace: {{ include "thermocline.namespace" . }}
  {{- end }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
rules: {{- toYaml $rights.stores | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $one | ternary "RoleBinding" "ClusterRoleBinding" }}
metadata:
  name: {{ $name }}
  {{- if $one }}
  namespace: {{ include "thermocline.namespace" . }}
  {{- end }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $one | ternary "Role" "ClusterRole" }}, name: {{ $name }}}
subjects: [{{ $subject }}]
---
# The machines say in which zone a pod is and whether they answer, volumes on which machines they can be, StorageClasses whether they grow.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-machines
  labels: {{- include "thermocline.labels" . | nindent 4 }}
rules: {{- toYaml $rights.machines | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-machines
  labels: {{- include "thermocline.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-machines}
subjects: [{{ $subject }}]
---
# By this lease one of several operators acts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
rules: {{- toYaml $rights.lease | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-lease}
subjects: [{{ $subject }}]
{{- end }}
