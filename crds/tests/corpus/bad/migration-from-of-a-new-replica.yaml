# expect: from is required for MoveReplica and RemoveReplica
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-2
  from: main-0
