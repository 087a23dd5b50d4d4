{{- $name := include "tenure.name" . -}}
{{- /* After --reuse-values from a chart without this value, it is missing, which means true. */ -}}
{{- if ne (toString .Values.upgradeCheck) "false" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  namespace: {{ quote .Release.Namespace }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240 # an image that cannot be pulled fails before Helm's timeout
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      # No release has a dot in its name, so no Service or budget takes this pod for a voter.
      labels: {{ include "tenure.overlay" (list .Values.podLabels (dict "app.kubernetes.io/name" (print $name ".check"))) }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "tenure.pod" . | nindent 6 }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      containers:
        - name: check
          image: {{ quote .Values.image }}
          command:
            - bash
            - -c
            - |
              {{- .Files.Get "pre-upgrade.sh" | trim | nindent 14 }}
            - pre-upgrade.sh
          args:
            - {{ (.Values.updateStrategy).type | default "RollingUpdate" }}
            {{- range until (int .Values.voters) }}
            - {{ $name }}-{{ . }}.{{ $name }}.{{ $.Release.Namespace }}.svc:7421
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits: {cpu: 100m, memory: 64Mi}
            requests: {cpu: 100m, memory: 64Mi}
          securityContext: {{ include "tenure.securityContext" . }}
{{- end }}
