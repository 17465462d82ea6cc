# expect: to is required for MoveReplica, AddReplica and TransferLeader
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
