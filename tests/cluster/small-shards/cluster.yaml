# For the tests of balancing: small shards, small tiers and short intervals.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
