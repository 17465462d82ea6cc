apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: without-a-spec}
