{{- $v := .Values }}
{{- $name := include "kvd.fullname" . }}
{{- /* The volumes have a copy of the peer key. They have no copy of the others, which must therefore outlive a
rollback and an uninstallation. The chart of 0.2.0 has created root's Secret without these annotations. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- $objects := list }}
{{- if not $v.peer.secretName }}
{{- $objects = append $objects (list "Secret" "-peer" dict) }}
{{- end }}
{{- if or (and $v.auth.enabled (not $v.auth.secretName)) (include "kvd.installed" (list . "v1" "Secret" (print $name "-root"))) }}
{{- $objects = append $objects (list "Secret" "-root" $keep) }}
{{- end }}
{{- if $v.tls.client.generate }}
{{- $objects = concat $objects (list (list "Secret" "-auto-ca" $keep) (list "ConfigMap" "-auto-ca" $keep)) }}
{{- end }}
{{- range $objects }}
---
# The members fill this object. It has no data here, so that helm and kubectl apply never overwrite
# what the members wrote.
apiVersion: v1
kind: {{ first . }}
metadata:
  {{- include "kvd.metadata" (prepend (rest .) $) | nindent 2 }}
{{- if eq (first .) "Secret" }}
type: Opaque
{{- end }}
{{- end }}
