# Create the passwords first:
#   openssl rand -base64 24 | kubectl create secret generic shop-password --from-file=password=/dev/stdin
#   openssl rand -base64 24 | kubectl create secret generic admin-password --from-file=password=/dev/stdin
# These Secrets end in a newline. Clients can log in with or without it.
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: shop
spec:
  cluster: prod
  passwordSecretRef:
    name: shop-password
  permissions:
    - prefix: orders/
      access: ReadWrite
    - prefix: catalog/
      access: Read
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: admin
spec:
  cluster: prod
  passwordSecretRef:
    name: admin-password
  admin: true
