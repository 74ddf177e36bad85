{{- include "kvd.restoreDefaults" . -}}
{{- $settings := .Values.metrics.dashboard }}
{{- if $settings.enabled }}
{{- /* The dashboard shows only this release. So of its variables, it keeps only the first: the data source. */}}
{{- $selector := include "kvd.metricsSelector" . | toJson | trimPrefix `"` | trimSuffix `"` }}
{{- $dashboard := .Files.Get "monitoring/dashboard.json" | replace `job=\"$job\", namespace=\"$namespace\"` $selector | mustFromJson }}
{{- $_ := set $dashboard.templating "list" (slice $dashboard.templating.list 0 1) }}
{{- /* Grafana needs a different UID, title and file name for each release. */}}
{{- $release := printf "%s/%s" .Release.Namespace (include "kvd.fullname" .) }}
{{- $_ := set $dashboard "uid" (print "kvd-" (sha256sum $release | trunc 12)) }}
{{- $_ := set $dashboard "title" (printf "kvd (%s)" $release) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvd.metadata" (list . "-dashboard" $settings.annotations $settings.labels) | nindent 2 }}
data:
  {{ $dashboard.uid }}.json: |
    {{ toJson $dashboard }}
{{- end }}
