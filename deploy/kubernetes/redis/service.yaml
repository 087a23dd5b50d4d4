# The one address for Redis lock clients, redis://:PASSWORD@tenure-redis:6379/0. It leads to the
# voters that are ready, once patch.yaml has opened their port.
apiVersion: v1
kind: Service
metadata:
  name: tenure-redis
  labels: {app.kubernetes.io/name: tenure}
spec:
  selector: {app.kubernetes.io/name: tenure}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
