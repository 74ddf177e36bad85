{{- /* Records namespaceOverride in the namespace of the release, so that an upgrade with another value still finds
the cluster. A search of all namespaces would need more rights. It is a Secret because helm writes Secrets there anyway.
`helm template` could not read it, and does not render it: only a real cluster answers the lookup. */}}
{{- $ns := include "kvd.namespace" . }}
{{- if ne $ns .Release.Namespace }}
{{- if lookup "v1" "Secret" .Release.Namespace "" }}
{{- $metadata := include "kvd.metadata" (list . "") | fromYaml }}
apiVersion: v1
kind: Secret
metadata:
  {{- merge (dict "name" (include "kvd.namespaceRecord" .) "namespace" .Release.Namespace) $metadata | toYaml | nindent 2 }}
data:
  namespace: {{ b64enc $ns | quote }}
{{- end }}
{{- end }}
