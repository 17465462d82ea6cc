# expect: spec.profile.compressionPerLevel[1]: duplicate level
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
    compressionPerLevel:
    - level: 0
      compression: None
    - level: 0
      compression: LZ4
