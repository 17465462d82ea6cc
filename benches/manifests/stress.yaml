# The cluster of `make stress`: three nodes whose memory and fastest tier are smaller than the data.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: bench
spec:
  version: 0.1.0
  listeners:
    redis: 26379
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: bench
  rank: 0
  medium: NVMe
  size: 128Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: bench
  rank: 10
  medium: SSD
  size: 8Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: bench
  replicas: 3
  tiers:
    - name: hot
    - name: cold
  resources:
    limits:
      memory: 512Mi
---
# A late split or move would look like growth. An hour's run includes several demotions by age.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: still
spec:
  cluster: bench
  mode: Auto
  evaluationInterval: 15m
  triggers:
    disabled: [NodeOverload, DiskFull, HotDataReplication, ColdDataArchive, NetworkOptimization, Rebalance]
