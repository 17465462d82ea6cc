# Three identical nodes. Each shard has two data replicas and a witness. Shards are small, so that there are enough to rebalance.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  replication:
    shardSize: 16Mi
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 256Mi
