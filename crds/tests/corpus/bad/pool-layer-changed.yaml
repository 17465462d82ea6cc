# expect: layer cannot be changed
# update
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, replicas: 4, tiers: [{name: hot}]}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Authority, replicas: 4, tiers: [{name: hot}]}
