# expect: compressionDictionary requires Zstd compression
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
    compression: LZ4
    compressionDictionary: 16Ki
