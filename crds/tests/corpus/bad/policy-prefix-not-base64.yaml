# expect: spec.prefixes[0].prefixBase64
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: by-heat}
spec: {cluster: demo, prefixes: [{name: a, prefixBase64: a-b}]}
