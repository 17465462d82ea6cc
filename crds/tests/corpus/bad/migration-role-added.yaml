# expect: from, role, at and atBase64 cannot be added or removed
# update
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-2
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-2
  role: Data
