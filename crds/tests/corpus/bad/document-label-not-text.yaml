# expect: metadata.labels.tier: must be a string: put quotes around it
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
  labels: {tier: 1}
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1Gi
