# expect: spec: is required
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
