# expect: cannot be named demo-nodes
# not by the API server
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: nodes}
spec: {cluster: demo, layer: Edge, region: eu}
