{{- $name := include "tenure.name" . -}}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      ports:
        - {port: 7420}
        - {port: 7420, protocol: UDP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}.check}
      ports:
        - {port: 7421}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports:
        - {port: 7420}
        - {port: 7420, protocol: UDP}
        - {port: 7421}
        - {port: 7422}
        {{- if $.Values.redis.enabled }}
        - {port: 6379}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.monitors }}
    - from: {{ toJson . }}
      ports:
        - {port: 7421}
    {{- end }}
{{- end }}
