{{- if .Values.rbac.create }}
{{- $name := include "thermocline.name" . }}
{{- $subject := printf "{kind: ServiceAccount, name: %s, namespace: %s}" (include "thermocline.account" .) .Release.Namespace }}
{{- $rights := .Files.Get "files/rights.yaml" | fromYaml }}
{{- $one := eq .Values.scope.kind "Namespace" }}
# Access to the custom resources and their child objects in the watched namespaces. Secrets are read by name, and never listed.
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
# Read access to Nodes (zone and readiness), PersistentVolumes (node affinity), StorageClasses (volume expansion) and CRDs.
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
# Access to the Lease for leader election among the operator replicas.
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
