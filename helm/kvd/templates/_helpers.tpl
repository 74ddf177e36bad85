{{- define "kvd.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* At most 40 characters, because <name>-headless and <name>-<ordinal> may have at most 63. A longer
name ends in a part of its hash, so that two long names remain different. */}}
{{- define "kvd.fullname" -}}
{{- $name := include "kvd.name" . -}}
{{- $full := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name)) -}}
{{- if gt (len $full) 40 -}}
{{- $full = printf "%s-%s" (trunc 31 $full | trimSuffix "-") (sha256sum $full | trunc 8) -}}
{{- end -}}
{{- $full -}}
{{- end -}}

{{/* Must never change, because the selector of a StatefulSet cannot. Here and elsewhere, toYaml
quotes a name that YAML would read as a boolean or a number, such as n or 123. */}}
{{- define "kvd.selector" -}}
app.kubernetes.io/name: {{ include "kvd.name" . | toYaml }}
app.kubernetes.io/instance: {{ toYaml .Release.Name }}
app.kubernetes.io/component: server
{{- end -}}

{{/* Labels of the pod that `helm test` starts. */}}
{{- define "kvd.testLabels" -}}
app.kubernetes.io/name: {{ include "kvd.name" . | toYaml }}
app.kubernetes.io/instance: {{ toYaml .Release.Name }}
app.kubernetes.io/component: test
{{- end -}}

{{/* Where Helm finds this very chart again. Helm doesn't record that, so packaging/publish adds the annotation. */}}
{{- define "kvd.chartReference" -}}
{{- with index .Chart.Annotations "kvd/repository" -}}
{{- printf "%s/kvd:%s" . $.Chart.Version -}}
{{- else -}}
{{- /* Flux can append the Git commit as build metadata, which must not restart the pods. */ -}}
{{- printf "kvd-%s.tgz" (splitList "+" .Chart.Version | first) -}}
{{- end -}}
{{- end -}}

{{- define "kvd.labels" -}}
{{ include "kvd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Metadata of an object. Arguments: root, suffix of the name, annotations (optional), labels (optional). */}}
{{- define "kvd.metadata" -}}
{{- $root := index . 0 -}}
name: {{ print (include "kvd.fullname" $root) (index . 1) | toYaml }}
namespace: {{ toYaml $root.Release.Namespace }}
labels:
  {{- include "kvd.labels" $root | nindent 2 }}
  {{- if gt (len .) 3 }}{{ with index . 3 }}
  {{- toYaml . | nindent 2 }}
  {{- end }}{{ end }}
{{- $annotations := $root.Values.commonAnnotations -}}
{{- if gt (len .) 2 }}{{ $annotations = merge (deepCopy (index . 2)) $annotations }}{{ end }}
{{- with $annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "kvd.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "kvd.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "kvd.image" -}}
{{- $registry := default .Values.image.registry .Values.global.imageRegistry -}}
{{- with $registry }}{{ . }}/{{ end -}}
{{- .Values.image.repository -}}
{{- if .Values.image.digest -}}@{{ .Values.image.digest }}
{{- else -}}:{{ default .Chart.AppVersion .Values.image.tag }}
{{- end -}}
{{- end -}}

{{/* The pods' imagePullSecrets. Parent charts often pass plain names instead of objects. */}}
{{- define "kvd.imagePullSecrets" -}}
{{- $secrets := list -}}
{{- range concat .Values.global.imagePullSecrets .Values.image.pullSecrets -}}
{{- $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) -}}
{{- end -}}
{{- with uniq $secrets }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* A quantity as the user wrote it. Numbers in a values file are floats, and a large one would print as 4.29e+09. */}}
{{- define "kvd.quantityText" -}}
{{- ternary (toJson .) (toString .) (kindIs "float64" .) -}}
{{- end -}}

{{/* Converts a Kubernetes quantity such as 250m or 10Gi to a decimal number. */}}
{{- define "kvd.quantity" -}}
{{- $text := include "kvd.quantityText" . | trimSuffix "B" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 -}}
{{- $unit := regexFind "[A-Za-z]+$" $text -}}
{{- mulf (trimSuffix $unit $text) (index $units $unit) | printf "%f" -}}
{{- end -}}

{{/* Converts a size to whole bytes. The API server writes 1.1Gi in thousandths, with the unit m. */}}
{{- define "kvd.bytes" -}}
{{- include "kvd.quantity" . | floor | int64 -}}
{{- end -}}

{{/* Converts a duration such as 2m30s to seconds. */}}
{{- define "kvd.seconds" -}}
{{- $text := toString . -}}
{{- $hours := regexFind "[0-9]+h" $text | trimSuffix "h" | default "0" | int64 -}}
{{- $minutes := regexFind "[0-9]+m" $text | trimSuffix "m" | default "0" | int64 -}}
{{- $seconds := regexFind "[0-9]+s" $text | trimSuffix "s" | default "0" | int64 -}}
{{- add (mul 3600 $hours) (mul 60 $minutes) $seconds -}}
{{- end -}}

{{/* PromQL matchers for the members of this release. The Prometheus operator names a job after the
Service that has the port, or after the PodMonitor. */}}
{{- define "kvd.metricsSelector" -}}
{{- $name := include "kvd.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if .Values.metrics.selector -}}
{{- .Values.metrics.selector -}}
{{- else if .Values.metrics.serviceMonitor.enabled -}}
job="{{ $name }}-peer", namespace="{{ $namespace }}"
{{- else if .Values.metrics.podMonitor.enabled -}}
job="{{ $namespace }}/{{ $name }}", namespace="{{ $namespace }}"
{{- else -}}
{{- fail "the alerts and the dashboard need the members' metrics: set metrics.serviceMonitor.enabled or metrics.podMonitor.enabled; if Prometheus discovers the pods some other way, set metrics.selector" -}}
{{- end -}}
{{- end -}}

{{/* The pods' affinity and topologySpreadConstraints. */}}
{{- define "kvd.spread" -}}
{{- $affinity := deepCopy (default dict .Values.affinity) -}}
{{- $constraints := .Values.topologySpreadConstraints -}}
{{- $members := dict "matchLabels" (include "kvd.selector" . | fromYaml) -}}
{{- $hard := eq .Values.spread.mode "hard" -}}
{{- if not $constraints -}}
  {{- range list .Values.spread.zoneKey "kubernetes.io/hostname" -}}
    {{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" . "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $members) -}}
  {{- end -}}
{{- end -}}
{{- if or $hard (not .Values.topologySpreadConstraints) -}}
  {{- /* The scheduler ignores both constraints on a node without a zone, so add an anti-affinity as well. */ -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members -}}
  {{- $field := printf "%sDuringSchedulingIgnoredDuringExecution" (ternary "required" "preferred" $hard) -}}
  {{- $rule := ternary $term (dict "weight" 100 "podAffinityTerm" $term) $hard -}}
  {{- $rules := default dict $affinity.podAntiAffinity -}}
  {{- $_ := set $rules $field (append (default list (get $rules $field)) $rule) -}}
  {{- $_ = set $affinity "podAntiAffinity" $rules -}}
{{- end -}}
{{- toYaml (dict "affinity" $affinity "topologySpreadConstraints" $constraints) -}}
{{- end -}}

{{/* Kubernetes cannot change these templates, so they have none of the chart's own labels. */}}
{{- define "kvd.claimTemplates" -}}
{{- if .Values.persistence.enabled -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: data
    {{- with .Values.persistence.labels }}
    labels:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with .Values.persistence.annotations }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes:
      {{- toYaml .Values.persistence.accessModes | nindent 6 }}
    {{- with default .Values.persistence.storageClass .Values.global.storageClass }}
    storageClassName: {{ ternary "" . (eq . "-") | toYaml }}
    {{- end }}
    resources:
      requests:
        storage: {{ .Values.persistence.size }}
{{- end -}}
{{- end -}}
