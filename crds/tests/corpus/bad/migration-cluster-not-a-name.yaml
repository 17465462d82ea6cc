# expect: spec.cluster: "Demo" is not allowed: it must be a name of 1 to 40 characters
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: Demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
