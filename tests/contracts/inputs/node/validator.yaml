# Every field of a validator.
node: ledger-0
cluster: demo
listen: {kv: "127.0.0.1:0", admin: "127.0.0.1:0", http: "127.0.0.1:0"}
tiers:
  - {name: cold, rank: 20, medium: HDD, path: cold, size: 256Mi}
authority: {cell: ledger, witness: true}
