{{- include "kvd.restoreDefaults" . -}}
{{- define "kvd.extraObjects" }}
{{- range .Values.extraObjects }}
---
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ toYaml . }}{{ end }}
{{- end }}
{{- end }}
{{- include "kvd.extraObjects" . }}
