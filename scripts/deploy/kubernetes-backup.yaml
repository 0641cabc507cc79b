# A daily backup of the cluster of kubernetes.yaml to S3. It needs a token with the scope admin, the certificate of the authority,
# and a key from 'xcron key generate'. Keep a copy of the key outside Kubernetes: a restore needs it.
#   kubectl create secret generic xcron-backup-key --from-file=backup.key
#   kubectl create configmap xcron-ca --from-file=ca.pem
#   kubectl create secret generic xcron-backup --from-literal=XCRON_TOKEN=... --from-literal=BACKUP_LOCATION=s3://BUCKET/PATH \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=... --from-literal=AWS_REGION=...
apiVersion: batch/v1
kind: CronJob
metadata:
  name: xcron-backup
spec:
  schedule: "17 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      activeDeadlineSeconds: 21600
      template:
        metadata:
          # Not `app: xcron`: the service would send requests here.
          labels: {app: xcron-backup}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # They would be variables that begin with XCRON_.
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: xcron:0.8.0
              args: [backup, create, "$(BACKUP_LOCATION)", --keep, "7", --key-file, /etc/xcron/backup.key]
              envFrom:
                - secretRef: {name: xcron-backup}
              env:
                - {name: XCRON_API, value: "https://xcron:8000"}
                - {name: XCRON_CA_FILE, value: /etc/xcron/ca.pem}
              resources:
                requests: {cpu: 100m, memory: 128Mi}
                limits: {memory: 512Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: keys, mountPath: /etc/xcron, readOnly: true}
          volumes:
            - name: keys
              projected:
                defaultMode: 0440
                sources:
                  - configMap: {name: xcron-ca}
                  - secret: {name: xcron-backup-key}
