# expect: spec.triggers.disabled[1]: duplicate entry
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  triggers:
    disabled: [DiskFull, DiskFull]
