# expect: spec.prefixes[0].slowestTier
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: a, prefix: a, slowestTier: Hot}]}
