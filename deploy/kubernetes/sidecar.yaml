# An example: two replicas of an application, each with an ephemeral node beside it, of which one
# at a time runs a command. It needs voters.yaml in the same namespace, the Secret tenure-sidecar
# (see docs/kubernetes.md), and Kubernetes 1.29 for a sidecar that outlives the application.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tenure-example
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: tenure-example}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tenure-example}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000 # the socket gets this group, and every container is in it
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: tenure
          image: tenure:0.16.0
          restartPolicy: Always
          command:
            - tenured
            - --ephemeral
            - --name=$(POD_NAME)
            - --advertise=$(POD_IP):7420
            - --join=tenure-0.tenure.$(POD_NAMESPACE).svc:7420,tenure-1.tenure.$(POD_NAMESPACE).svc:7420,tenure-2.tenure.$(POD_NAMESPACE).svc:7420
            - --join-file=/run/tenure-join/token
            - --socket-mode=0660
            - --http=0.0.0.0:7421
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          startupProbe: # the application starts when this passes
            httpGet: {path: /readyz, port: 7421}
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: 7421}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          securityContext:
            runAsUser: 1000
            runAsGroup: 1000
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tenure-socket, mountPath: /run/tenure}
            - {name: tenure-token, mountPath: /run/tenure-join, readOnly: true}
      containers:
        - name: application # yours, under any user: it needs only the socket's volume
          image: tenure:0.16.0
          command: [tenure, hold, example, --owner=$(POD_NAME), --, sleep, infinity]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          securityContext:
            runAsUser: 2000
            runAsGroup: 2000
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tenure-socket, mountPath: /run/tenure, readOnly: true}
      volumes:
        - name: tenure-socket
          emptyDir: {medium: Memory} # one on disk keeps the cluster autoscaler from moving the pod
        - name: tenure-token
          secret: {secretName: tenure-sidecar, defaultMode: 0440}
