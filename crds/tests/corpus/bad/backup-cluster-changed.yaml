# expect: spec.cluster: cluster cannot be changed
# update
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "file:///backups/one"}
---
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: other
  destination: {url: "file:///backups/one"}
