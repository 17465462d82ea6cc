# A manual shard move: the replica of shard 1 moves from main-0 to main-3. `thermoctl get tcm` shows the progress.
# Set `desired` to Pause or Cancel to pause or cancel it. It can be cancelled only until the shard's membership changes.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: move-a-replica
spec:
  cluster: demo
  kind: MoveReplica
  shard: 1
  from: main-0
  to: main-3
  bytesPerSecond: 32Mi
  desired: Run
