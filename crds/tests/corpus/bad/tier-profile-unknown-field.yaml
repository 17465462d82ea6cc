# expect: spec.profile.bloomBits: unknown field: allowed fields are blockSize, cache
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1Gi
  profile:
    bloomBits: 10
