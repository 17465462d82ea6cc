# expect: metadata.labels: must be a map of strings
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
  labels: x
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1Gi
