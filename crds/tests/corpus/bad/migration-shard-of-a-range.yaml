# expect: shard is required for every kind except ChangeTier
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: ChangeTier
  range: {prefix: logs/}
  toTier: cold
  shard: 7
