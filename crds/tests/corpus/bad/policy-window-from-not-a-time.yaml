# expect: spec.windows[0].from: "24:00" is not allowed: it must be a time of day
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  windows:
  - from: "24:00"
    to: "06:00"
