# expect: spec.defaults.resources.limits.memory: must be at least 64Mi
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  defaults: {resources: {limits: {memory: 63Mi}}}
