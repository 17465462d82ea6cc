apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  # Copies that are lost come back, and nodes are balanced, without a hand.
  mode: Auto
  tiering: Auto
  temperatures:
    hot:
      reads: 3
      per: 30s
      readWithin: 20s
    warm:
      reads: 1
      per: 60s
      readWithin: 60s
  evaluationInterval: 5s
  hysteresis: 2
  minResidency: 5s
  budget:
    bytesPerSecond: 64Mi
