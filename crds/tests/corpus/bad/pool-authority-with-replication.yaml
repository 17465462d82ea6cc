# expect: apply only to an Active pool
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Authority, replicas: 4, tiers: [{name: hot}], replication: {data: 3}}
