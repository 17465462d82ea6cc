# expect: from, role, at and atBase64 cannot be added or removed
# update
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  atBase64: bg==
