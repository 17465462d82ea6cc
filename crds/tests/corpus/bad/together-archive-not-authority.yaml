# expect: must be an Authority pool
# together
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: 0.1.0}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], archive: {pool: ledger}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: ledger}
spec: {cluster: demo, tiers: [{name: hot}]}
