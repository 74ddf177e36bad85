{{- $v := .Values }}
{{- /* The volumes have a copy of the peer key. They have no copy of the others, which must therefore outlive a
rollback and an uninstallation. Each revision has them, used or not, because Helm 3 cannot roll back to an
object that exists but is not in the current revision. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- $objects := list }}
{{- if not $v.peer.secretName }}
{{- $objects = append $objects (list "Secret" "-peer" dict) }}
{{- end }}
{{- if $v.rbac.create }}
{{- $objects = concat $objects (list (list "Secret" "-root" $keep) (list "Secret" "-auto-ca" $keep) (list "ConfigMap" "-auto-ca" $keep)) }}
{{- end }}
{{- range $objects }}
---
# The members fill this object if they need it. It has no data here, so that helm and kubectl apply
# never overwrite what the members wrote.
apiVersion: v1
kind: {{ first . }}
metadata:
  {{- include "kvd.metadata" (prepend (rest .) $) | nindent 2 }}
{{- if eq (first .) "Secret" }}
type: Opaque
{{- end }}
{{- end }}
