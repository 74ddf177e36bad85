{{- range include "kvd.generatedSecrets" . | fromYamlArray }}
---
# The members fill this Secret with a random value. It has no data here, so that helm and kubectl
# apply never overwrite that value.
apiVersion: v1
kind: Secret
metadata:
  {{- include "kvd.metadata" (list $ .) | nindent 2 }}
type: Opaque
{{- end }}
