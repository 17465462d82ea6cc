# expect: to is required for MoveReplica, AddReplica and TransferLeader
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: RemoveReplica
  shard: 7
  from: main-2
  to: main-0
