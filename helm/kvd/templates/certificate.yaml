{{- if .Values.tls.client.issuerRef }}
{{- $name := include "kvd.fullname" . }}
{{- $ns := include "kvd.namespace" . }}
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
    - {{ quote $name }}
    - {{ $name }}.{{ $ns }}.svc
    - {{ $name }}-headless.{{ $ns }}.svc
    - "*.{{ $name }}-peer.{{ $ns }}.svc"
    - localhost
    {{- range .Values.tls.client.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
{{- end }}
