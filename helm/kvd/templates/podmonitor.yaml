{{- include "kvd.restoreDefaults" . -}}
{{- if .Values.metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "kvd.metadata" (list . "" (dict) .Values.metrics.podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
  namespaceSelector:
    matchNames: [{{ toYaml .Release.Namespace }}]
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      # The name of a pod stays the same after a restart. Its address does not.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
