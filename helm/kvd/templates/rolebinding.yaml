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
  {{- range prepend (include "kvd.formerServiceAccounts" . | fromYamlArray) (include "kvd.serviceAccount" .) | uniq }}
  - kind: ServiceAccount
    name: {{ toYaml . }}
    namespace: {{ include "kvd.namespace" $ | toYaml }}
  {{- end }}
{{- end }}
