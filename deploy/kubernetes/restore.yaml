# Restores the latest backup of backup.yaml into the cluster of dynamokv.yaml, with the same secret.
# For other backups, keyspaces and modes, add the options of docs/guides/backup.md#restore-a-backup.
apiVersion: batch/v1
kind: Job
metadata:
  name: dynamokv-restore
spec:
  # A refusal needs a decision. To resume an interrupted restore, delete the job and create it again.
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: dynamokv
          args: [backup, restore, --from, $(PLACE), --yes]
          envFrom:
            - secretRef: {name: dynamokv-backup-place}
          env:
            - {name: DYNAMOKV_NODES, value: "dynamokv-0.dynamokv:7070,dynamokv-1.dynamokv:7070,dynamokv-2.dynamokv:7070"}
            - name: DYNAMOKV_SECRET
              valueFrom: {secretKeyRef: {name: dynamokv, key: secret, optional: true}}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        # A restore needs the roles `write` and `operate`, which the backup's certificate lacks.
        - {name: certs, secret: {secretName: dynamokv-admin, optional: true}}
