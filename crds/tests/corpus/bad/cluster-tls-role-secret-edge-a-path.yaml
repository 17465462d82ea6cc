# expect: spec.tls.roleSecrets.edge
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {mode: Secret, roleSecrets: {operator: operator, active: active, edge: ../tls, validator: validator}}
