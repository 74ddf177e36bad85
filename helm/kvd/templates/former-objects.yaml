{{- /* Objects that the values no longer ask for. Helm would delete them, and then a pod of an earlier revision
could not restart. So they stay as they are, until the release is uninstalled or somebody deletes them. */}}
{{- $name := include "kvd.fullname" . }}
{{- $objects := list }}
{{- range include "kvd.formerServiceAccounts" . | fromYamlArray }}
{{- $objects = append $objects (include "kvd.installed" (list $ "v1" "ServiceAccount" .)) }}
{{- end }}
{{- if not .Values.bootstrap.token }}
{{- $objects = append $objects (include "kvd.installed" (list . "v1" "Secret" (print $name "-bootstrap"))) }}
{{- end }}
{{- range compact $objects }}
{{- $object := pick (fromJson .) "apiVersion" "kind" "metadata" "data" "type" "automountServiceAccountToken" }}
{{- $_ := set $object "metadata" (pick $object.metadata "name" "namespace" "labels" "annotations") }}
{{- $_ := set $object.metadata.annotations "kubernetes.io/description" "An earlier revision has created this object. You may delete it when no pod uses it." }}
---
{{ toYaml $object }}
{{- end }}
