{{/*
Merges a list of maps into one, as JSON. A later map replaces whole fields of an earlier one, and
any may be missing. Helm's `merge` would mix nested fields that exclude each other.
*/}}
{{- define "tenure.overlay" -}}
{{- $result := dict -}}
{{- range $map := . -}}
{{- range $key, $value := $map }}{{ $_ := set $result $key $value }}{{ end -}}
{{- end -}}
{{- toJson $result -}}
{{- end -}}

{{/* The fields that the pods of the voters and of the upgrade check have in common. */}}
{{- define "tenure.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if and (index $.Values $key) (index $.Values.placement $key) }}
{{- fail (printf "%s and placement.%s mean the same, so set only one" $key $key) }}
{{- end }}
{{- with or (index $.Values $key) (index $.Values.placement $key) }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
securityContext: {{ include "tenure.overlay" (list (include "tenure.podSecurityDefaults" . | fromYaml) .Values.podSecurityContext) }}
{{- end -}}

{{- define "tenure.podSecurityDefaults" -}}
runAsNonRoot: true
{{- if not .Values.assignedUser }}
runAsUser: 1000
runAsGroup: 1000
fsGroup: 1000
{{- end }}
fsGroupChangePolicy: OnRootMismatch # else each start opens the node's keys to the group
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- define "tenure.securityContext" -}}
{{- $defaults := fromYaml "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}" -}}
{{- include "tenure.overlay" (list $defaults .Values.securityContext) -}}
{{- end -}}

{{- define "tenure.affinityDefaults" -}}
{{- $name := include "tenure.name" . -}}
podAntiAffinity:
  {{- if .Values.placement.separateHosts }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels: {app.kubernetes.io/name: {{ $name }}}
  {{- end }}
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: topology.kubernetes.io/zone
        labelSelector:
          matchLabels: {app.kubernetes.io/name: {{ $name }}}
{{- end -}}

{{/*
A voter's resources. Kubernetes refuses a request above its limit, so a low memory limit also lowers
the request, which the user may have left at its default.
*/}}
{{- define "tenure.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- $request := ($resources.requests).memory -}}
{{- $limit := ($resources.limits).memory -}}
{{- if and $request $limit -}}
{{- if gt (include "tenure.bytes" $request | float64) (include "tenure.bytes" $limit | float64) -}}
{{- $_ := set $resources.requests "memory" $limit -}}
{{- end -}}
{{- end -}}
{{- toJson $resources -}}
{{- end -}}

{{/* The number of bytes in a quantity such as 512Mi. */}}
{{- define "tenure.bytes" -}}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit) -}}
{{- end -}}
