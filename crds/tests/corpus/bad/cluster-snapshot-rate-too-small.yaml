# expect: must be at least 1Mi
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: 0.1.0, snapshotBytesPerSecond: 1023Ki}
