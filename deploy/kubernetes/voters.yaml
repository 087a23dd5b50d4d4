# Three voters that form a cluster by themselves, in any namespace. They need the Secret
# tenure-bootstrap, and the image under a name that your nodes can pull: see docs/kubernetes.md.
# These are the objects that the chart in deploy/helm renders; tests/kubernetes compares the two.
apiVersion: v1
kind: Service
metadata:
  name: tenure
  labels: {app.kubernetes.io/name: tenure}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # no voter is ready until they have found each other
  selector: {app.kubernetes.io/name: tenure}
  ports:
    - {name: peer, port: 7420, targetPort: peer}
    - {name: gossip, port: 7420, targetPort: gossip, protocol: UDP}
    - {name: http, port: 7421, targetPort: http}
    - {name: api, port: 7422, targetPort: api}
---
# The address for clients. It stays the same, while caches give the pods' old addresses for a while.
apiVersion: v1
kind: Service
metadata:
  name: tenure-api
  labels: {app.kubernetes.io/name: tenure}
spec:
  selector: {app.kubernetes.io/name: tenure}
  ports:
    - {name: api, port: 7422, targetPort: api}
    - {name: https, port: 7421, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
  labels: {app.kubernetes.io/name: tenure}
spec:
  serviceName: tenure
  replicas: 3 # as many as --bootstrap-expect and --join say, and one more than minAvailable
  podManagementPolicy: Parallel # the first cannot become ready alone
  # Without the partition, a pod that is deleted for repair could return unchanged.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  minReadySeconds: 30 # DNS caches learn one new address before the next one goes
  selector:
    matchLabels: {app.kubernetes.io/name: tenure}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tenure}
      annotations: {kubectl.kubernetes.io/default-container: tenure}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120 # the longest wait of the preStop hook
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: tenure}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: tenure}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch # else each start opens the node's keys to the group
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: password # makes this pod's dashboard password unless there is one, and ends
          image: tenure:0.16.0
          command: [tenure, cluster, secret, /var/lib/tenure/dashboard-password]
          resources:
            requests: {cpu: 100m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
      containers:
        - name: tenure
          image: tenure:0.16.0
          # All options are in `command`, so that a patch can add more as `args`.
          command:
            - tenured
            - --name=$(POD_NAME)
            - --advertise=$(POD_IP):7420 # not the name: caches give its last address for a while
            - --bootstrap-expect=3
            - --join=tenure-0.tenure.$(POD_NAMESPACE).svc:7420,tenure-1.tenure.$(POD_NAMESPACE).svc:7420,tenure-2.tenure.$(POD_NAMESPACE).svc:7420
            - --bootstrap-secret-file=/run/tenure-join/secret
            - --data=/var/lib/tenure/node # the volume's root is root's, and may hold lost+found
            - --http=0.0.0.0:7421 # the probes come to the pod's address, a port-forward to loopback
            - --http-password-file=/var/lib/tenure/dashboard-password
            - --api=0.0.0.0:7422 # lets nobody in until there is a token
            - --api-names=tenure-api,tenure-api.$(POD_NAMESPACE),tenure-api.$(POD_NAMESPACE).svc,tenure-api.$(POD_NAMESPACE).svc.cluster.local
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: peer, containerPort: 7420}
            - {name: gossip, containerPort: 7420, protocol: UDP}
            - {name: http, containerPort: 7421}
            - {name: api, containerPort: 7422}
          startupProbe: # the port opens once the data is loaded
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 30
          livenessProbe: # passes without a quorum, which a restart would not bring back
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            terminationGracePeriodSeconds: 30
          readinessProbe: # a restart or a drain goes on only when this pod votes again
            httpGet: {path: "/readyz?voter", port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    #!/bin/bash
                    # Kubernetes stops the voter when this ends, so it runs for as long as the quorum needs the voter.
                    export TENURE_NAMESPACE=tenure.stop TENURE_OWNER=$POD_NAME
                    exec >/dev/null

                    # A slow or full voter is no redundancy, but may stop itself if the others are well.
                    is_dispensable() {
                        tenure status --ready --redundant && return
                        facts=$(tenure status --all | grep -E '^(voters:|names_)' |
                            grep -Ev '_(others_down|wall_clocks):' | sort | xargs)
                        [[ $facts =~ ^names_(disk_slow|disk_full|behind):\ $POD_NAME\ voters:\ [35]$ ]]
                    }

                    # Two waiting voters may see the same redundancy, so only the holder of a lease may use it. The
                    # lease lasts until the others have noticed the stop. If the cluster cannot grant it, as with a
                    # full table, each voter waits for its own time on the wall clock, 5 s from those of the others.
                    has_turn() {
                        tenure claim turn --ttl 20s ||
                            { [ $? != 1 ] && sleep $((25 - (EPOCHSECONDS - ${POD_NAME: -1} * 5) % 25)); }
                    }

                    # A node that is no ready voter for much longer than an election is not part of a working quorum.
                    while tenure status --ready --voter --wait 15s; do
                        is_dispensable && has_turn && is_dispensable && break
                        sleep 1
                    done
          resources: # for a million leases; a voter stays within a memory limit, not the request
            requests: {cpu: 100m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: socket, mountPath: /run/tenure}
            - {name: bootstrap, mountPath: /run/tenure-join, readOnly: true}
      volumes:
        - name: socket
          emptyDir: {medium: Memory} # one on disk keeps the cluster autoscaler from moving the pod
        - name: bootstrap
          secret: {secretName: tenure-bootstrap, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenure
  labels: {app.kubernetes.io/name: tenure}
spec:
  minAvailable: 2 # maxUnavailable would count further pods, which do not vote, as down
  selector:
    matchLabels: {app.kubernetes.io/name: tenure}
