# Loads 20,000 records and sends nearly all reads to 5 % of them. `kubectl get storagetiers --watch` shows the tier moves.
apiVersion: batch/v1
kind: Job
metadata:
  name: load
spec:
  backoffLimit: 3
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: load
          image: thermocline/thermocline:0.3.0
          command: [/bin/thermoctl, --endpoints, demo-nodes]
          args: [bench, hotspot, --records=20000, --value-size=1000, --rate=1000, --duration=3m, --keep]
          resources:
            requests:
              cpu: 100m
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
