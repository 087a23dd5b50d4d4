# Makes the voter whose volume has survived a cluster of its own, with its leases and tokens. Put its
# pod's name in the place of SURVIVOR, and the longest TTL of your programs in the place of WAIT.
# All voters must be stopped: see docs/kubernetes.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: tenure-recover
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
        - name: recover
          image: tenure:0.16.0
          resources: # add limits if a quota requires them
            requests: {cpu: 100m, memory: 128Mi}
          command: [tenure, cluster, recover, --data=/var/lib/tenure/node, --yes-i-know, --wait-for-holders=WAIT]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-SURVIVOR}
