{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "kvd.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "kvd.serviceAccount" . }}
    namespace: {{ include "kvd.namespace" . }}
  {{- if include "kvd.formerServiceAccount" . }}
  - kind: ServiceAccount
    name: {{ include "kvd.fullname" . }}
    namespace: {{ include "kvd.namespace" . }}
  {{- end }}
{{- end }}
