# The cluster that `make run` starts: small tiers and caches, and the default tiering policy.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.3.0
