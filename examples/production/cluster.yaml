# A cluster for real data: TLS, users, a NetworkPolicy and backups. Adapt the storage classes and the bucket, create the Secrets
# that users.yaml and backup.yaml name, and run
#   kubectl apply -f examples/production
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: prod
spec:
  version: 0.3.0
  tls:
    # The operator, the Active nodes, edges and validators each get their own certificate. To use your own CA, set mode: Secret and
    # roleSecrets (docs/operations/security.md).
    mode: Generated
  auth:
    required: true
  networkPolicy:
    clients:
      - namespaceName: shop
