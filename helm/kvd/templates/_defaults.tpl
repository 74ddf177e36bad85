{{/*
Helm reads an empty section or value, such as `persistence:`, as an order to delete its default. That would crash the
templates or silently turn off a protection, so every template first puts the missing defaults back into .Values.
defaults.yaml leaves out the Kubernetes objects, such as `resources`, from which null should still remove a default.
*/}}
{{- define "kvd.restoreDefaults" -}}
{{- include "kvd.fillMissing" (list .Values (.Files.Get "defaults.yaml" | fromYaml)) -}}
{{- end -}}

{{/* Sprig's merge can't do this, because it also overwrites false and 0. */}}
{{- define "kvd.fillMissing" -}}
{{- $values := first . -}}
{{- range $name, $default := last . -}}
  {{- if kindIs "invalid" (index $values $name) -}}
    {{- $_ := set $values $name $default -}}
  {{- else if kindIs "map" $default -}}
    {{- include "kvd.fillMissing" (list (index $values $name) $default) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
