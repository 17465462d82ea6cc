# Tiering runs with its defaults: each tier holds the hottest data that fits.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  # Shard moves that balance the nodes start without approval.
  mode: Auto
  budget:
    bytesPerSecond: 64Mi
