{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.rbac.create }}
{{- $name := include "kvd.fullname" . }}
# Access to named objects only. No permission to create or list objects. The rules do not depend on
# the values, because pods of an earlier revision need them too.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: [{{ quote $name }}]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: [{{ $name }}-cluster, {{ $name }}-auto-ca]
    verbs: ["get", "patch"]
  - apiGroups: [""]
    resources: ["secrets"]
    resourceNames: [{{ $name }}-peer, {{ $name }}-root, {{ $name }}-auto-ca]
    verbs: ["get", "patch"]
{{- end }}
