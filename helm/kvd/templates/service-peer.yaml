{{- include "kvd.restoreDefaults" . -}}
# DNS names of all pods for the members. Includes pods that are not ready, because members must find
# each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvd.metadata" (list . "-peer") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.ipFamilies }}
  ipFamilies: {{ toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "kvd.selector" . | nindent 4 }}
  ports:
    - name: peer
      port: 2380
      targetPort: peer
      appProtocol: tls
    - name: client
      port: 2379
      targetPort: client
      appProtocol: {{ include "kvd.clientProtocol" . }}
    - name: admin
      port: 2381
      targetPort: admin
      appProtocol: http
