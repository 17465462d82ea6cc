# A cluster of three nodes with three tiers each. Start it as a local cluster with
#   thermoctl local up -f examples/quickstart
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.3.0
  listeners:
    # The Redis protocol, on every node. Remove `listeners` to turn it off.
    redis: 6379
