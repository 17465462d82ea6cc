# expect: name
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{prefix: a}]}
