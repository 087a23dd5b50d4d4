# Three or more gateways that replicate the lease table among themselves, with no other server. They
# need the Secrets gateway-bootstrap and gateway-api, the image of deploy/compose/gateways, and a
# provisioner for their sandboxes: see docs/gateways.md.
apiVersion: v1
kind: Service
metadata:
  name: gateway-peers
  labels: {app.kubernetes.io/name: gateway}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # no gateway is ready until they have found each other
  selector: {app.kubernetes.io/name: gateway}
  ports:
    - {name: peer, port: 7420, targetPort: peer}
    - {name: gossip, port: 7420, targetPort: gossip, protocol: UDP}
---
# The address for users' requests.
apiVersion: v1
kind: Service
metadata:
  name: gateway
  labels: {app.kubernetes.io/name: gateway}
spec:
  selector: {app.kubernetes.io/name: gateway}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gateway
  labels: {app.kubernetes.io/name: gateway}
spec:
  serviceName: gateway-peers
  replicas: 3 # or more; the first three are the voters
  podManagementPolicy: Parallel # the first cannot become ready alone
  # Without the partition, a pod that is deleted for repair could return unchanged.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  minReadySeconds: 30 # DNS caches learn one new address before the next one goes
  selector:
    matchLabels: {app.kubernetes.io/name: gateway}
  template:
    metadata:
      labels: {app.kubernetes.io/name: gateway}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35 # the preStop hook, and then --stop-grace
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: gateway}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch # else each start opens the node's keys to the group
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: GATEWAY_IMAGE
          command:
            - tenure
            - run
            - --name=$(POD_NAME)
            - --advertise=$(POD_IP):7420 # not the name: caches give its last address for a while
            - --bootstrap-expect=3
            - --join=gateway-0.gateway-peers.$(POD_NAMESPACE).svc:7420,gateway-1.gateway-peers.$(POD_NAMESPACE).svc:7420,gateway-2.gateway-peers.$(POD_NAMESPACE).svc:7420
            - --bootstrap-secret-file=/run/tenure-join/secret
            - --data=/var/lib/tenure/node # the volume's root is root's, and may hold lost+found
            - --memory=256MiB # without a memory limit, the default is a quarter of the host's
            - --stop-grace=30s
            - --
          args: [uvicorn, "app:app", --host=0.0.0.0, --workers=2, --timeout-graceful-shutdown=10]
          env:
            - name: PROVISIONER_URL
              value: http://provisioner:8080
            - name: API_KEY # callers send it, since sandboxes may reach the Service too
              valueFrom: {secretKeyRef: {name: gateway-api, key: key}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: http, containerPort: 8000}
            - {name: peer, containerPort: 7420}
            - {name: gossip, containerPort: 7420, protocol: UDP}
          startupProbe: # the application does not listen until there is a quorum
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe: # passes without a quorum, which a restart would not bring back
            httpGet: {path: /health, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe: # a rollout or a drain goes on only when a voter has its vote again
            exec:
              command:
                - sh
                - -c
                - case $POD_NAME in *-[012]) vote=--voter ;; esac; exec tenure status --ready $vote
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop: # the Service stops sending requests before the gateway stops taking them
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 250m, memory: 512Mi} # the node's part, and as much for the workers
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
          secret: {secretName: gateway-bootstrap, defaultMode: 0440}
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
  name: gateway
  labels: {app.kubernetes.io/name: gateway}
spec:
  maxUnavailable: 1 # with further gateways, minAvailable would let two voters go
  selector:
    matchLabels: {app.kubernetes.io/name: gateway}
