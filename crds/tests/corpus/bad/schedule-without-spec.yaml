# expect: spec: is required
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
