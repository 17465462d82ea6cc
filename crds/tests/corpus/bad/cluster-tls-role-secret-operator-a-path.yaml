# expect: spec.tls.roleSecrets.operator
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {mode: Secret, roleSecrets: {operator: ../tls, active: active, edge: edge, validator: validator}}
