# expect: desired cannot be changed after Cancel
# update
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
  desired: Cancel
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
  desired: Run
