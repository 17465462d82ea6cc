# expect: spec.windows[0].days[1]: duplicate entry
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  windows:
  - days: [Sunday, Sunday]
    from: "22:00"
    to: "06:00"
