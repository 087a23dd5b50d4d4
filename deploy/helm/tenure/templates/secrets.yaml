{{- if not .Values.existingSecret }}
---
{{ include "tenure.secret" (dict "root" . "suffix" "bootstrap" "key" "secret") }}
{{- end }}
{{- if and .Values.redis.enabled (not .Values.redis.existingSecret) }}
---
{{ include "tenure.secret" (dict "root" . "suffix" "redis" "key" "password" "immutable" true) }}
{{- end }}
