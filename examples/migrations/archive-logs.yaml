# A manual tier move of all keys with the prefix logs/ to the cold tier. Apply it with
#   thermoctl apply -f examples/migrations/archive-logs.yaml
# Set `desired` to Pause or Cancel to pause or cancel it.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
  desired: Run
