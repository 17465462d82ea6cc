# expect: metadata.namespace: must be a string
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
  namespace: 7
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1Gi
