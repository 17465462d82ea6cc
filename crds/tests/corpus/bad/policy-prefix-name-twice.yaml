# expect: spec.prefixes[1]
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: a, prefix: a}, {name: a, prefix: b}]}
