# expect: autoscaling applies only to an Active pool
# not by the API server
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Edge, region: eu, autoscaling: {maxReplicas: 5}}
