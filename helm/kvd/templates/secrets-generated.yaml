{{- include "kvd.restoreDefaults" . -}}
{{- /*
The volumes have a copy of the peer key but not of the other secrets, so those must outlive a rollback and an
uninstall. All of them exist whether used or not, because Helm 3 can't roll back to an object that exists but isn't
part of the current revision.
*/}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- range list (list "Secret" "-peer" dict) (list "Secret" "-root" $keep) (list "Secret" "-auto-ca" $keep) (list "ConfigMap" "-auto-ca" $keep) }}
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
