# A strategic merge patch for voters.yaml that turns the Redis port on, with the password of the
# Secret tenure-redis. For TLS, mount a certificate too, and put --redis-tls-cert and
# --redis-tls-key in the place of --redis-plaintext.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
spec:
  template:
    spec:
      containers:
        - name: tenure
          args:
            - --redis=0.0.0.0:6379
            - --redis-password-file=/run/tenure-redis/password
            - --redis-plaintext
          ports:
            - {name: redis, containerPort: 6379}
          volumeMounts:
            - {name: redis, mountPath: /run/tenure-redis, readOnly: true}
      volumes:
        - name: redis
          secret: {secretName: tenure-redis, defaultMode: 0440}
