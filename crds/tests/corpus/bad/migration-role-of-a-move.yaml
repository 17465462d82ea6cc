# expect: role is allowed only for AddReplica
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
  role: Witness
