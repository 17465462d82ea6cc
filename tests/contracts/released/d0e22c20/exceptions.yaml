crds:
  - subjects: [StorageCluster.v1alpha1.spec.restoreFrom]
    change: rule [] -> ["!has(self.latest) || !self.latest || !(has(self.backup) || has(self.time))"]
    reason: The rule restricts only manifests with `latest`, which is new.
