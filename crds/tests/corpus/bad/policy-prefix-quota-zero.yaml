# expect: spec.prefixes[0].maxSize
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: a, prefix: a, maxSize: 0}]}
