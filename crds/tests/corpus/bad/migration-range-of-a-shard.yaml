# expect: range is required for ChangeTier and forbidden for other kinds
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
  range: {prefix: a}
