# An example: two replicas of an application that uses the voters' network port, of which one at a
# time runs a command. It needs the Secret myapp-tenure: see docs/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: myapp
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: myapp}
  template:
    metadata:
      labels: {app.kubernetes.io/name: myapp}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: application
          image: tenure:0.16.0
          command: [tenure, hold, report, --ttl=10s, --, sleep, infinity]
          env:
            - name: TENURE_SOCKET
              value: tenure://tenure-api?token_file=/run/tenure-access/token
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tenure-access, mountPath: /run/tenure-access, readOnly: true}
      volumes:
        - name: tenure-access
          secret: {secretName: myapp-tenure, defaultMode: 0440}
