# expect: set maxTierSize, maxReplicas or both
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], autoscaling: {}}
