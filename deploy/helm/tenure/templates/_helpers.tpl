{{/*
The name of the StatefulSet, and the start of all other names. It is also the value of the only
label that selects the voters: a StatefulSet's selector cannot change, so a second label for the
release would keep the plain manifests from being applied over earlier ones.
*/}}
{{- define "tenure.name" -}}
{{- $base := .Values.nameOverride | default "tenure" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $base) (contains $base .Release.Name)) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "release name, nameOverride or fullnameOverride: %s must start with a letter, and have no dot and at most 52 characters" $name) -}}
{{- end -}}
{{- if regexMatch "-(api|redis)$" $name -}}
{{- fail (printf "release name, nameOverride or fullnameOverride: %s must not end in -api or -redis, like the Services of another release" $name) -}}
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
The names of the clients' Service, for the voters' certificates. tenured refuses a repeated option,
so those of an --api-names in extraArgs are added here.
*/}}
{{- define "tenure.apiNames" -}}
{{- $service := print (include "tenure.name" .) "-api" -}}
{{- $service }}{{ range list "" ".svc" ".svc.cluster.local" }},{{ $service }}.$(POD_NAMESPACE){{ . }}{{ end -}}
{{- range .Values.extraArgs -}}
{{- if regexMatch "^--api-names=." . }},{{ trimPrefix "--api-names=" . }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
A Secret with one random value, which an upgrade keeps. A tool that renders without the cluster
draws a new value each time. That would lock out the clients of a password, so `immutable` makes
applying it fail. Kubernetes never lets an immutable Secret become mutable again.
*/}}
{{- define "tenure.secret" -}}
{{- $name := include "tenure.name" .root -}}
{{- $present := lookup "v1" "Secret" .root.Release.Namespace (print $name "-" .suffix) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ .suffix }}
  namespace: {{ quote .root.Release.Namespace }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  annotations: {helm.sh/resource-policy: keep} # as the volumes are kept
{{- if or .immutable $present.immutable }}
immutable: true
{{- end }}
data:
  {{ .key }}: {{ dig "data" .key (randAlphaNum 64 | b64enc) $present | quote }}
{{- end -}}
