# Makes the first voter's volume from a snapshot of backup.yaml. The voters must be stopped and
# their volumes deleted: see docs/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-tenure-0
  labels: {app.kubernetes.io/name: tenure}
spec: # give it the size and storage class of your voters
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 4Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: tenure-restore
spec:
  backoffLimit: 0
  template:
    spec:
      automountServiceAccountToken: false
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: restore
          image: tenure:0.5.0
          command:
            - sh
            - -ec
            - |
              cd /backup
              mkdir -p -m 700 /var/lib/tenure/node
              tenure snapshot restore "${SNAPSHOT:-$(ls *.snap | tail -n 1)}" --data /var/lib/tenure/node
          env:
            - {name: SNAPSHOT, value: ""} # a file's name from the backup's log; empty for the newest
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-tenure-0}
        - name: backup
          persistentVolumeClaim: {claimName: tenure-backup}
