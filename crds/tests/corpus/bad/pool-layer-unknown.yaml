# expect: spec.layer
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Mobile, tiers: [{name: hot}]}
