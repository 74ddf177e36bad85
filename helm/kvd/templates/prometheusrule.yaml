{{- include "kvd.restoreDefaults" . -}}
{{- $settings := .Values.metrics.prometheusRule }}
{{- /* A release without members was stopped on purpose. */}}
{{- if and $settings.enabled (gt (int .Values.replicaCount) 0) }}
{{- $text := .Files.Get "monitoring/alerts.yaml" | replace `job="kvd"` (include "kvd.metricsSelector" .) }}
{{- $rules := (first (fromYaml $text).groups).rules }}
{{- range $settings.disabled }}
{{- if not (contains (printf "alert: %s\n" .) $text) }}
{{- fail (printf "metrics.prometheusRule.disabled: unknown alert %s; see docs/operate/troubleshooting.md for the list" .) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "kvd.metadata" (list . "" (dict) $settings.labels) | nindent 2 }}
spec:
  groups:
    - name: kvd
      rules:
        {{- range $rules }}
        {{- if not (has .alert $settings.disabled) }}
        {{- $_ := set .annotations "runbook_url" (replace "docs/operate/troubleshooting.md" $settings.runbookUrl .annotations.runbook_url) }}
        {{- $_ := mergeOverwrite .labels $settings.alertLabels }}
        {{- list . | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
{{- end }}
