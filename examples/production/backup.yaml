# Nightly backups to S3, and every change between them (docs/operations/backup.md).
# Set your bucket and its region, and create the Secret:
#
#   kubectl create secret generic backup-credentials \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: nightly
spec:
  cluster: prod
  schedule: "0 3 * * *" # UTC
  continuous: true # for point-in-time restores
  destination:
    url: s3://YOUR-BUCKET/prod
    region: us-east-1
    credentialsSecretRef:
      name: backup-credentials
  retention:
    keepLast: 7
    keepFor: 720h # 30 days
  bytesPerSecond: 100Mi
