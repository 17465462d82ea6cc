# The cluster of `thermoctl demo --layers`: an edge, three Active nodes, and an Authority cell that archives their changes.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.3.0
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: disk
spec:
  cluster: demo
  rank: 0
  medium: SSD
  size: 1Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: edge
spec:
  cluster: demo
  layer: Edge
  region: eu-west
  replicas: 1
  resources:
    limits:
      memory: 256Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: disk
  archive:
    pool: ledger
  resources:
    limits:
      memory: 512Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: ledger
spec:
  cluster: demo
  layer: Authority
  replicas: 4
  tiers:
    - name: disk
  resources:
    limits:
      memory: 512Mi
