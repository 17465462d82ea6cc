# Three identical nodes. Each shard has two data replicas and a witness, so the cluster tolerates the loss of any one node.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 512Mi
