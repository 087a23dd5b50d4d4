{{/*
The name of the StatefulSet, and the start of all other names. It is also the value of the only
label that selects the voters: a StatefulSet's selector cannot change, so a second label for the
release would keep the plain manifests from being applied over earlier ones.
*/}}
{{- define "tenure.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-tenure") (contains "tenure" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "release name: %s must start with a letter, and have no dot and at most 52 characters" $name) -}}
{{- end -}}
{{- if regexMatch "-(api|redis)$" $name -}}
{{- fail (printf "release name: %s must not end in -api or -redis, like the Services of another release" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The voters' addresses for --join. */}}
{{- define "tenure.join" -}}
{{- $name := include "tenure.name" . -}}
{{- range $ordinal := until (int .Values.voters) -}}
{{- if $ordinal }},{{ end }}{{ $name }}-{{ $ordinal }}.{{ $name }}.$(POD_NAMESPACE).svc:7420
{{- end -}}
{{- end -}}

{{/*
A Secret with one random value, which an upgrade keeps. A tool that renders without the cluster
draws a new value each time. The Secret is immutable so that applying that fails, since running
voters would not admit a pod with another secret.
*/}}
{{- define "tenure.secret" -}}
{{- $name := include "tenure.name" .root -}}
{{- $present := lookup "v1" "Secret" .root.Release.Namespace (print $name "-" .suffix) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ .suffix }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  annotations: {helm.sh/resource-policy: keep} # as the volumes are kept
immutable: true
data:
  {{ .key }}: {{ dig "data" .key (randAlphaNum 64 | b64enc) $present | quote }}
{{- end -}}
