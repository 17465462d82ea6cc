# expect: the keys of temperatures must be StorageTier names
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  temperatures:
    Hot:
      reads: 1000
      per: 24h
      readWithin: 1h
