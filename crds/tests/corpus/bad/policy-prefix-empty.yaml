# expect: spec.prefixes[0].prefix
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: a, prefix: ''}]}
