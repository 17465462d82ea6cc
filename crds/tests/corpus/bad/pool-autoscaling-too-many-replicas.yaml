# expect: spec.autoscaling.maxReplicas
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], autoscaling: {maxReplicas: 33}}
