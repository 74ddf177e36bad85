{{/*
Checks that reject a harmful upgrade before Helm changes any object. These are the chart's only calls of lookup, and
their output is discarded, so `helm template` and Argo CD render exactly what `helm install` does.
*/}}
{{- define "kvd.validateUpgrade" -}}
{{- $name := include "kvd.fullname" . -}}
{{- $podSpecs := list -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- if include "kvd.hasSelectorLabels" (list $ .) }}{{ $podSpecs = append $podSpecs (include "kvd.specWithSettings" . | fromJson) }}{{ end -}}
{{- end -}}

{{- $installed := dict -}}
{{- $other := dict -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
  {{- $ofRelease := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
  {{- $sameAlias := regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) (dig "metadata" "labels" "helm.sh/chart" "" .) -}}
  {{- if and $ofRelease (or $sameAlias (dig "spec" "template" "metadata" "annotations" "kvd/settings" "" .)) -}}
    {{- /* A renamed alias looks just like a second one, so a second cluster has to be named explicitly. */ -}}
    {{- if eq .metadata.name $name }}{{ $installed = . }}{{ else if or $sameAlias (not $.Values.fullnameOverride) }}{{ $other = . }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- if $installed -}}
  {{- include "kvd.validateImmutableFields" (list . $installed) -}}
{{- else if and .Release.IsUpgrade $other -}}
  {{- fail (printf "the new name %s would replace the cluster %s with an empty one. Nothing was changed. To keep that cluster, set fullnameOverride=%s and nameOverride=%s. To add a second cluster to a parent chart, give its dependency an alias and a fullnameOverride" $name $other.metadata.name $other.metadata.name (get $other.spec.selector.matchLabels "app.kubernetes.io/name")) -}}
{{- else -}}
  {{- /* Chart 0.3.0 recorded namespaceOverride in this Secret. Without the value, Helm would delete that cluster. */ -}}
  {{- $record := printf "%s-%s-namespace" .Release.Name .Chart.Name | lower | replace "_" "-" -}}
  {{- with dig "data" "namespace" "" (lookup "v1" "Secret" .Release.Namespace $record) | b64dec -}}
    {{- fail (printf "this release runs in the namespace %s through namespaceOverride, which was removed, so upgrading it would replace the cluster with an empty one. Nothing was changed. Move the release to that namespace as described in CHANGELOG.md#a-release-with-namespaceoverride" .) -}}
  {{- end -}}
{{- end -}}
{{- range append $podSpecs (dig "spec" "template" dict $installed | include "kvd.specWithSettings" | fromJson) | compact -}}
  {{- include "kvd.validateAgainstOldPod" (list $ .) -}}
{{- end -}}
{{- include "kvd.validateOldPodsCanRestart" (list . $podSpecs) -}}
{{- end -}}

{{/* The spec of a pod or pod template as JSON, with kvd's settings as an additional field. */}}
{{- define "kvd.specWithSettings" -}}
{{- $spec := deepCopy (.spec | default dict) -}}
{{- with dig "metadata" "annotations" "kvd/settings" "" . }}{{ $_ := set $spec "settings" . }}{{ end -}}
{{- toJson $spec -}}
{{- end -}}

{{/* Not empty if an object has the labels that select this release's members. Arguments: root, object. */}}
{{- define "kvd.hasSelectorLabels" -}}
{{- $labels := dig "metadata" "labels" dict (last .) -}}
{{- if deepEqual (mergeOverwrite (deepCopy $labels) (include "kvd.selector" (first .) | fromYaml)) $labels }}true{{ end -}}
{{- end -}}

{{/* Kubernetes rejects these changes too, but only after Helm has updated other objects. Arguments: root, StatefulSet. */}}
{{- define "kvd.validateImmutableFields" -}}
{{- $root := first . -}}
{{- $set := last . -}}
{{- $name := $set.metadata.name -}}
{{- $kubectl := printf "kubectl -n %s" $root.Release.Namespace -}}
{{- $label := get $set.spec.selector.matchLabels "app.kubernetes.io/name" -}}
{{- if ne $label (include "kvd.name" $root) -}}
  {{- fail (printf "nameOverride: the pods have the label app.kubernetes.io/name=%s, which is immutable. Nothing was changed. Add --set nameOverride=%s" $label $label) -}}
{{- end -}}

{{- $old := include "kvd.persistenceOf" $set.spec.volumeClaimTemplates -}}
{{- $new := include "kvd.persistenceOf" (include "kvd.claimTemplates" $root | fromYamlArray) -}}
{{- $orphan := printf "  %s delete statefulset %s --cascade=orphan" $kubectl $name -}}
{{- range $key, $was := fromJson (ternary $old "{}" (and (ne $old "") (ne $new ""))) -}}
  {{- $wanted := get (fromJson $new) $key -}}
  {{- if ne $key "size" -}}
    {{- if not (deepEqual $was $wanted) -}}
      {{- $own := printf "-l app.kubernetes.io/instance=%s,app.kubernetes.io/name=%s" $root.Release.Name $label -}}
      {{- $pods := printf "  %s delete pod %s --field-selector=status.phase=Pending" $kubectl $own -}}
      {{- $claims := printf `  %s get pvc %s -o 'jsonpath={.items[?(@.status.phase=="Pending")].metadata.name}' |%s    xargs -r %s delete pvc` $kubectl $own "\n" $kubectl -}}
      {{- fail (printf "persistence.%s: the StatefulSet has %s, which is immutable. Nothing was changed. Keep that value, or run these commands and retry the upgrade to change it for new volumes. They keep running pods and all data, and delete only the claims that never got a volume:\n%s --ignore-not-found &&\n%s &&\n%s" $key (toJson $was) $orphan $pods $claims) -}}
    {{- end -}}
  {{- else if lt (include "kvd.bytes" $wanted | int64) (include "kvd.bytes" $was | int64) -}}
    {{- fail (printf "persistence.size=%s: the volumes are %s and cannot shrink. Nothing was changed. Set persistence.size=%s" $wanted $was $was) -}}
  {{- else if ne (include "kvd.bytes" $wanted) (include "kvd.bytes" $was) -}}
    {{- $claims := "" -}}
    {{- range until (max 1 $set.spec.replicas | int) }}{{ $claims = printf "%s data-%s-%d" $claims $name . }}{{ end -}}
    {{- $patch := printf `  %s patch pvc%s -p '{"spec":{"resources":{"requests":{"storage":"%s"}}}}' &&` $kubectl $claims $wanted -}}
    {{- fail (printf "persistence.size=%s: the volumes are %s, and Helm cannot resize them. Nothing was changed. To keep the size, set persistence.size=%s. To grow the volumes, run these commands and retry the upgrade; the pods keep running:\n%s\n%s" $wanted $was $was $patch $orphan) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The `persistence` values that a list of claim templates stands for, as JSON. */}}
{{- define "kvd.persistenceOf" -}}
{{- range . -}}
{{- $class := ternary (.spec.storageClassName | default "-") "" (hasKey .spec "storageClassName") -}}
{{- toJson (dict "size" .spec.resources.requests.storage "storageClass" $class
  "accessModes" .spec.accessModes "labels" (.metadata.labels | default dict) "annotations" (.metadata.annotations | default dict)) -}}
{{- end -}}
{{- end -}}

{{/* Changes that are unsafe while pods of both revisions run. Arguments: root, old pod spec. */}}
{{- define "kvd.validateAgainstOldPod" -}}
{{- $v := (first .).Values -}}
{{- $pod := toJson (last .) -}}
{{- $exposed := and (ne $v.service.type "ClusterIP") (not $v.service.allowUnauthenticated) -}}
{{- $requiresLogin := and (contains `"KVCTL_USER"` $pod) (not (contains "auth-new-clusters-only" $pod)) -}}
{{- if and $exposed (not $requiresLogin) (not (contains `"KVCTL_CERT"` $pod)) -}}
  {{- fail (printf "service.type=%s could expose running pods that don't require authentication. Nothing was changed. Set auth.enabled=true first, keeping the service values as they were, and wait until all pods are updated" $v.service.type) -}}
{{- end -}}
{{- if eq $v.persistence.enabled (contains `{"emptyDir":{},"name":"data"}` $pod) -}}
  {{- fail "persistence.enabled cannot change in a running release. Nothing was changed. Save a snapshot, and restore it into a new release" -}}
{{- end -}}
{{- end -}}

{{/*
If the ServiceAccount changes, Helm deletes the old one and its permissions, while pods of the old revision still need
both to restart. Such an upgrade has to keep them in extraObjects. Arguments: root, pod specs.
*/}}
{{- define "kvd.validateOldPodsCanRestart" -}}
{{- $root := first . -}}
{{- $name := include "kvd.fullname" $root -}}
{{- $account := include "kvd.serviceAccount" $root -}}
{{- $oldAccounts := list -}}
{{- range last . }}{{ $oldAccounts = append $oldAccounts .serviceAccountName }}{{ end -}}

{{- $needed := list -}}
{{- range $old := uniq $oldAccounts -}}
  {{- if not (and (eq $old $account) $root.Values.serviceAccount.create) -}}
    {{- $object := lookup "v1" "ServiceAccount" $root.Release.Namespace $old -}}
    {{- $annotations := dig "metadata" "annotations" dict $object -}}
    {{- if and (hasKey $annotations "meta.helm.sh/release-name") (not (hasKey $annotations "helm.sh/resource-policy")) (include "kvd.hasSelectorLabels" (list $root $object)) -}}
      {{- $metadata := dict "name" $old "labels" (include "kvd.selector" $root | fromYaml) -}}
      {{- with omit $annotations "meta.helm.sh/release-name" "meta.helm.sh/release-namespace" }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
      {{- $needed = append $needed (dict "apiVersion" "v1" "kind" "ServiceAccount" "metadata" $metadata) -}}
    {{- end -}}
  {{- end -}}
  {{- if and (ne $old $account) $root.Values.rbac.create -}}
    {{- $role := dict "apiGroup" "rbac.authorization.k8s.io" "kind" "Role" "name" $name -}}
    {{- $subject := dict "kind" "ServiceAccount" "name" $old "namespace" $root.Release.Namespace -}}
    {{- $needed = append $needed (dict "apiVersion" "rbac.authorization.k8s.io/v1" "kind" "RoleBinding" "metadata" (dict "name" (printf "%s-previous-%s" $name $old)) "roleRef" $role "subjects" (list $subject)) -}}
  {{- end -}}
{{- end -}}

{{- $kept := list -}}
{{- range include "kvd.extraObjects" $root | splitList "\n---" -}}
  {{- $kept = append $kept (print (get (fromYaml .) "kind") "/" (dig "metadata" "name" "" (fromYaml .))) -}}
{{- end -}}
{{- $advice := "" -}}
{{- range $needed -}}
  {{- if not (has (print .kind "/" .metadata.name) $kept) }}{{ $advice = printf "%s\n  - %s" $advice (toJson .) }}{{ end -}}
{{- end -}}
{{- with $advice -}}
  {{- fail (printf "the running pods could not restart during this upgrade, because they need objects that it would delete. Nothing was changed. Add these to kvd's values, and remove them once all pods are updated:\nextraObjects:%s" .) -}}
{{- end -}}
{{- end -}}
