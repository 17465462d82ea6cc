# expect: spec.tls: `tls` sets up encryption of connections, which this version does not have; keep the listeners on a trusted network: allowed are defaults, deletionConfirmation
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls:
    secretName: x
