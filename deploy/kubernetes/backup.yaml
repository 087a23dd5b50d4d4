# Saves a snapshot every hour to the volume tenure-backup, and keeps the last 48 of each cluster:
# voters that have lost all volumes form a new, empty one. Only a voter's socket gives snapshots, so
# the job uses `kubectl exec`. Put an image that has kubectl and sh in the place of KUBECTL_IMAGE.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tenure-backup
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tenure-backup
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [tenure-0, tenure-1, tenure-2]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/exec]
    resourceNames: [tenure-0, tenure-1, tenure-2]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tenure-backup
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tenure-backup}
subjects:
  - {kind: ServiceAccount, name: tenure-backup}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tenure-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 4Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: tenure-backup
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 900
      template:
        spec:
          serviceAccountName: tenure-backup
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
          initContainers:
            - name: fetch
              image: KUBECTL_IMAGE
              resources: # add limits if a quota requires them
                requests: {cpu: 100m, memory: 128Mi}
              command:
                - sh
                - -c
                - |
                  for pod in tenure-0 tenure-1 tenure-2; do
                      kubectl exec $pod -- tenure snapshot save - --deadline 30s >/tmp/new && exit
                  done
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
          containers:
            - name: keep # only a snapshot with the right checksum displaces an older one
              image: tenure:0.16.0
              resources: # add limits if a quota requires them
                requests: {cpu: 100m, memory: 128Mi}
              command:
                - sh
                - -ec
                - |
                  cd /backup
                  tenure snapshot inspect /tmp/new >/tmp/facts
                  cat /tmp/facts
                  cluster=$(sed -n 's/^cluster_id: //p' /tmp/facts)
                  cp /tmp/new partial
                  sync partial
                  mv partial "$(date -u +%Y%m%d-%H%M%S)-$cluster.snap"
                  ls -r *-"$cluster".snap | tail -n +49 | xargs rm -f
                  ls *.snap
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                - {name: backup, mountPath: /backup}
          volumes:
            - name: tmp
              emptyDir: {}
            - name: backup
              persistentVolumeClaim: {claimName: tenure-backup}
