# expect: must be greater than 0
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: 0.1.0, batchGetLimit: 0}
