# expect: at cannot be changed
# update
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  at: m
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  at: "n"
