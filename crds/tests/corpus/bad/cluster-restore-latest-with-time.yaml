# expect: latest cannot be combined with backup or time
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  restoreFrom: {url: "s3://bucket", latest: true, time: "2026-05-04T09:30:00Z"}
