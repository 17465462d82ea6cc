# Shard moves start without approval. examples/quickstart/policy.yaml shows the thresholds, budgets and time windows.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: automatic
spec:
  cluster: prod
  mode: Auto
