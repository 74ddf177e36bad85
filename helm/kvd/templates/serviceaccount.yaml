{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "kvd.serviceAccount" . | toYaml }}
  namespace: {{ toYaml .Release.Namespace }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
  {{- with merge (deepCopy .Values.serviceAccount.annotations) .Values.commonAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
