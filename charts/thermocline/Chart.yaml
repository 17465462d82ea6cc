apiVersion: v2
name: thermocline
description: Kubernetes operator for Thermocline, an ordered, replicated key-value store with tiered storage
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
keywords: [storage, key-value, tiering, operator]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
