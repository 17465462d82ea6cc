# expect: bytesPerSecond is allowed only for kinds that copy data
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  bytesPerSecond: 1Mi
