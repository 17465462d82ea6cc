# expect: spec.cluster: cluster cannot be changed
# update
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: "@daily"
  destination: {url: "file:///backups/one"}
---
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: other
  schedule: "@daily"
  destination: {url: "file:///backups/one"}
