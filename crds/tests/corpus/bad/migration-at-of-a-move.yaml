# expect: at and atBase64 are allowed only for SplitShard
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: MoveReplica
  shard: 7
  from: main-0
  to: main-2
  at: m
