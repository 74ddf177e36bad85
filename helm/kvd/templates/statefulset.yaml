{{- include "kvd.validateRemoved" . -}}
{{- include "kvd.validate" . -}}
{{- include "kvd.validateUpgrade" . -}}
{{- $template := fromYaml (include "kvd.podTemplate" .) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "kvd.fullname" . }}-peer
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ .Values.updateStrategy.partition }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.retentionPolicy.whenDeleted }}
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
  template:
    {{- toYaml (mergeOverwrite $template (deepCopy .Values.podTemplate.merge)) | nindent 4 }}
  {{- with include "kvd.claimTemplates" . }}
  volumeClaimTemplates:
    {{- . | nindent 4 }}
  {{- end }}
