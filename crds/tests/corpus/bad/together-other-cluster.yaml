# expect: spec.cluster: no StorageCluster "other": found only demo
# together
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: other
  rank: 0
  medium: NVMe
  size: 1Gi
