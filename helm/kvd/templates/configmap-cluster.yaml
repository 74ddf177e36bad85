{{- include "kvd.restoreDefaults" . -}}
# Records which cluster the volumes belong to. The members write it. It has no data here, so that
# helm and kubectl apply never overwrite what the members wrote.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvd.metadata" (list . "-cluster") | nindent 2 }}
