# expect: spec.toTier: "Cold" is not allowed: it must be a name of 1 to 24 characters
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: Cold
