# Deliberate changes since aa60114, by contract. `change` is the line that the test reports.
crds:
  - change: >-
      StorageCluster.v1alpha1.spec.tls | rule ["(self.mode == 'Secret') == has(self.secretName)"] ->
      ["!(has(self.secretName) && has(self.roleSecrets))", "(self.mode == 'Secret') == (has(self.secretName) || has(self.roleSecrets))"]
    reason: Mode Secret also takes `roleSecrets`. For an object without that new field, the rules are equivalent to the released one.
