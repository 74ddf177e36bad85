{{- /* Once it exists it stays, because pods of an earlier revision mount it. */}}
{{- if or (ne .Values.membership.desiredReplicas.source "apiserver") (include "kvd.installed" (list . "v1" "ConfigMap" (print (include "kvd.fullname" .) "-topology"))) }}
# The wanted number of members, for pods that cannot use the API server. Changes reach the pods
# within two minutes, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvd.metadata" (list . "-topology") | nindent 2 }}
data:
  replicas: {{ .Values.replicaCount | quote }}
{{- end }}
