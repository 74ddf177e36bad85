{{- if .Values.rbac.create }}
# Access to named objects only. No permission to create or list objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: [{{ include "kvd.fullname" . | quote }}]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: [{{ printf "%s-cluster" (include "kvd.fullname" .) | quote }}]
    verbs: ["get", "patch"]
  {{- range include "kvd.generatedSecrets" . | fromYamlArray }}
  - apiGroups: [""]
    resources: ["secrets"]
    resourceNames: [{{ print (include "kvd.fullname" $) . | quote }}]
    verbs: ["get", "patch"]
  {{- end }}
{{- end }}
