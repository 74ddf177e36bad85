{{- include "kvd.restoreDefaults" . -}}
# The addresses of all ready members, for clients that balance the load themselves.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvd.metadata" (list . "-headless") | nindent 2 }}
spec:
  clusterIP: None
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.ipFamilies }}
  ipFamilies: {{ toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "kvd.selector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
      targetPort: client
      appProtocol: {{ include "kvd.clientProtocol" . }}
