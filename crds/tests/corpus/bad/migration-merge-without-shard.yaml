# expect: shard is required for every kind except ChangeTier
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: MergeShards
  priority: Low
