# With a fourth node, the replicas of a lost node are rebuilt without waiting for its replacement.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: prod
  replicas: 4
  # The disks are local, so a drain of a host waits until its replicas have moved (docs/operations/hosts.md).
  onHostDrain: Evacuate
  spread:
    minMachines: 4
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      # Enough for full tiers of 1 KB records. Smaller or compressible records need more (docs/operations/capacity.md).
      memory: 16Gi
  podTemplate:
    spec:
      containers:
        - name: node
          resources:
            requests:
              cpu: "4"
