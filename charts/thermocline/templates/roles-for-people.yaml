{{- /* Whoever may edit or view a namespace may do so with our kinds. */}}
{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "thermocline.name" . }}-view
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [thermocline.dev]
    resources: ["*"]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "thermocline.name" . }}-edit
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [thermocline.dev]
    resources: [storageclusters, storagetiers, storagepools, storagepools/scale, migrationpolicies, migrations, storagenodes, storageusers, backups, backupschedules]
    verbs: [create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "thermocline.name" . }}-approve
  labels:
    {{- include "thermocline.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [thermocline.dev]
    resources: [migrations]
    verbs: [approve]
{{- end }}
