# Deliberate changes since aa60114, by contract. `change` is the line that the test reports.
#
# Two exit codes have changed in cases that no outline covers. docs/operations/upgrade.md#compatibility-promises gives the reasons.
# - A CSV export that drops a TTL: 0 -> 6, unless it has --allow-loss.
# - A replicated node with missing or damaged files: 1 or 2 -> 4 or 5.
crds:
  - subjects: [StorageCluster.v1alpha1.spec.restoreFrom]
    change: rule [] -> ["!has(self.latest) || !self.latest || !(has(self.backup) || has(self.time))"]
    reason: The rule restricts only manifests with `latest`, which is new.
  - change: >-
      StorageCluster.v1alpha1.spec.tls | rule ["(self.mode == 'Secret') == has(self.secretName)"] ->
      ["!(has(self.secretName) && has(self.roleSecrets))", "(self.mode == 'Secret') == (has(self.secretName) || has(self.roleSecrets))"]
    reason: Mode Secret also takes `roleSecrets`. For an object without that new field, the rules are equivalent to the released one.
