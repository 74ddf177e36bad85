{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "kvd.selector" . | nindent 14 }}
      ports:
        - {port: peer, protocol: TCP}
        - {port: client, protocol: TCP}
    - ports:
        - {port: client, protocol: TCP}
      {{- if .Values.networkPolicy.allowClientsFrom }}
      from:
        {{- toYaml .Values.networkPolicy.allowClientsFrom | nindent 8 }}
        # The pod of `helm test`.
        - podSelector:
            matchLabels:
              {{- include "kvd.testLabels" . | nindent 14 }}
      {{- else }}
      from:
        # The pods of this namespace.
        - podSelector: {}
      {{- end }}
    - ports:
        - {port: admin, protocol: TCP}
      {{- with .Values.networkPolicy.allowMetricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if not .Values.networkPolicy.allowClientsFrom }}
---
# Opens the client port of the pods that require TLS and authentication. This goes by the pod's label
# rather than the values, because pods of several revisions may be running.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvd.metadata" (list . "-secured") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
    matchExpressions:
      - {key: kvd/secured, operator: In, values: ["true"]}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: client, protocol: TCP}
{{- end }}
{{- end }}
