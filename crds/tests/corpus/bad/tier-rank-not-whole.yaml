# expect: spec.rank: must be an integer
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 1.5
  medium: NVMe
  size: 1Gi
