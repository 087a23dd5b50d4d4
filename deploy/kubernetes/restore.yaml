# Makes the first voter's volume from a snapshot of backup.yaml. The voters must be stopped and
# their claims deleted: see docs/kubernetes.md. If a volume has survived, use recover.yaml instead.
# Put the longest TTL of your programs in the place of WAIT.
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
      # Give these three, and the ids below, the values that your voters have.
      imagePullSecrets: []
      nodeSelector: {}
      tolerations: []
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: restore
          image: tenure:0.16.0
          resources: # add limits if a quota requires them
            requests: {cpu: 100m, memory: 128Mi}
          command:
            - sh
            - -ec
            - |
              cd /backup
              clusters() { for file in *.snap; do tenure snapshot inspect "$file" || :; done | grep ^cluster_id; }
              if [ -z "$SNAPSHOT" ] && [ "$(clusters | sort -u | wc -l)" -gt 1 ]; then
                  echo "These snapshots are of several clusters, and the newest may be empty. Set SNAPSHOT."
                  ls -l *.snap
                  exit 1
              fi
              mkdir -p -m 700 /var/lib/tenure/node
              tenure snapshot restore "${SNAPSHOT:-$(ls *.snap | tail -n 1)}" --data /var/lib/tenure/node \
                  --wait-for-holders=WAIT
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
