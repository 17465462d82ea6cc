# expect: deletionPolicy Delete deletes all data with the cluster: deletionConfirmation must be the cluster's name
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  deletionPolicy: Delete
