# A daily backup of the cluster of dynamokv.yaml to S3 (see docs/guides/backup.md). It needs a secret:
#
#   kubectl create secret generic dynamokv-backup-place --from-literal=PLACE=s3://BUCKET/PATH \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=... --from-literal=AWS_REGION=...
#
# If the nodes use certificates, add DYNAMOKV_TLS_CERT=/certs/tls.crt to it; certificates.yaml has that certificate.
#
# Backups include revocations but not access tokens, so after a restore into a new cluster, clients
# need new ones. To keep them, add --tokens below. A certificate then needs the role `operate`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: dynamokv-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A retry resumes the interrupted backup.
      backoffLimit: 5
      template:
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile: {type: RuntimeDefault}
          # Old backups are deleted only after the new one is complete.
          initContainers:
            - name: create
              image: dynamokv
              args: [backup, create, --to, $(PLACE), --verify]
              envFrom: &place
                - secretRef: {name: dynamokv-backup-place}
              env:
                - {name: DYNAMOKV_NODES, value: "dynamokv-0.dynamokv:7070,dynamokv-1.dynamokv:7070,dynamokv-2.dynamokv:7070"}
                - name: DYNAMOKV_SECRET
                  valueFrom: {secretKeyRef: {name: dynamokv, key: secret, optional: true}}
              resources: &resources
                requests: {cpu: 100m, memory: 256Mi}
                limits: {memory: 512Mi}
              securityContext: &confined
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: certs, mountPath: /certs, readOnly: true}
          containers:
            - name: prune
              image: dynamokv
              args: [backup, prune, --from, $(PLACE), --keep, "14"]
              envFrom: *place
              resources: *resources
              securityContext: *confined
          volumes:
            - {name: certs, secret: {secretName: dynamokv-backup, optional: true}}
