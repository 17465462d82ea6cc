# Deliberate changes since 47d13a7, by contract. `change` is the line that the test reports.
flags:
  - change: "thermocline-node --max-request-mebibytes | defaults-to [256] -> [auto]"
    reason: A fixed 256 MiB could exceed the memory limit. `auto` is still 256 on a large node (CHANGELOG.md).
  - change: "thermocline-node --max-scans | defaults-to [32] -> [auto]"
    reason: 32 scans could exceed the memory limit. `auto` is still 32 on a large node (CHANGELOG.md).
