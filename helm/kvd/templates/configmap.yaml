{{- include "kvd.restoreDefaults" . -}}
# Settings that members reload while they are running. Changes reach them within two minutes, without a
# restart.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvd.metadata" (list . "-runtime") | nindent 2 }}
data:
  kvd.yaml: |
    {{- include "kvd.runtimeConfig" . | nindent 4 }}
{{- $users := include "kvd.users" . }}
{{- /* Without this ConfigMap the users remain, just as authentication stays on with auth.enabled=false. */}}
{{- if or (include "kvd.hasRootPassword" .) (ne $users "{}") }}
---
# The declared users. Changes reach the members within two minutes, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvd.metadata" (list . "-users") | nindent 2 }}
data:
  users.yaml: |
    {{- $users | nindent 4 }}
{{- end }}
