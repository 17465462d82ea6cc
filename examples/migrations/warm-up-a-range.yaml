# Moves a range of binary keys (0x00 up to 0x80, in Base64) to the warm tier, at no more than 8 MiB/s per node.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: warm-up-a-range
spec:
  cluster: demo
  kind: ChangeTier
  range:
    startBase64: AA==
    endBase64: gA==
  toTier: warm
  bytesPerSecond: 8Mi
