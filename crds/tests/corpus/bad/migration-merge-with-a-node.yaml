# expect: to is required for MoveReplica, AddReplica and TransferLeader, and forbidden for other kinds
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: MergeShards
  shard: 7
  to: main-2
