# expect: shard 0 is the meta shard and cannot be split or merged
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 0
