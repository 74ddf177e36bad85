{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "kvd.fullname" . | toYaml }}
subjects:
  - kind: ServiceAccount
    name: {{ include "kvd.serviceAccount" . | toYaml }}
    namespace: {{ toYaml .Release.Namespace }}
{{- end }}
