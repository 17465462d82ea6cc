# The quickstart policy with periods of seconds instead of hours, so that tier moves are visible within minutes.
# A record is hot after a few reads in the last 30 seconds, and warm after any read in the last minute.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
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
  minResidency: 5s
