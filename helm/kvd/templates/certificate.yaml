{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.tls.client.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "kvd.tlsSecret" . }}
  issuerRef:
    {{- toYaml .Values.tls.client.issuerRef | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages:
    - digital signature
    - server auth
    {{- if .Values.tls.client.requireCertificates }}
    - client auth
    {{- end }}
  dnsNames:
    {{- include "kvd.dnsNames" . | trim | nindent 4 }}
    - localhost
{{- end }}
