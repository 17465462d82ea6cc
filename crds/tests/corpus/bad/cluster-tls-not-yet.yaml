# expect: spec.tls: `tls` configures encryption in transit, which this version does not support; keep the listeners on a trusted network: allowed fields are defaults, deletionConfirmation
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls:
    secretName: x
