# expect: spec.cluster: "Demo" is not allowed: it must be a name of 1 to 40 characters
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: Demo
  rank: 0
  medium: NVMe
  size: 1Gi
