apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls:
    mode: Secret
    roleSecrets: {operator: demo-operator-tls, active: demo-active-tls, edge: demo-edge-tls, validator: demo-validator-tls}
