{{/* What is installed already. `helm template` sees nothing of it, so the chart must work without. */}}

{{/* An object of this release as JSON, or nothing. Arguments: root, API version, kind, name. */}}
{{- define "kvd.installed" -}}
{{- $root := first . -}}
{{- $object := lookup (index . 1) (index . 2) (include "kvd.namespace" $root) (index . 3) -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $object) $root.Release.Name -}}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/component" "" $object) "server" }}{{ toJson $object }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* A list of the ServiceAccounts that earlier revisions have created for their pods, and that this one does not create. */}}
{{- define "kvd.formerServiceAccounts" -}}
{{- if .Values.rbac.create -}}
{{- $created := ternary (include "kvd.serviceAccount" .) "" .Values.serviceAccount.create -}}
{{- range (lookup "rbac.authorization.k8s.io/v1" "RoleBinding" (include "kvd.namespace" .) (include "kvd.fullname" .)).subjects -}}
{{- if and (ne .name $created) (include "kvd.installed" (list $ "v1" "ServiceAccount" .name)) }}
- {{ quote .name }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The values of `persistence` that a list of claim templates stands for, as JSON. */}}
{{- define "kvd.persistenceOf" -}}
{{- range . -}}
{{- $class := ternary (.spec.storageClassName | default "-") "" (hasKey .spec "storageClassName") -}}
{{- toJson (dict "size" .spec.resources.requests.storage "storageClass" $class
  "accessModes" .spec.accessModes "labels" (.metadata.labels | default dict) "annotations" (.metadata.annotations | default dict)) -}}
{{- end -}}
{{- end -}}

{{/* The name of the Secret of secret-namespace.yaml. No value changes it. */}}
{{- define "kvd.namespaceRecord" -}}
{{- printf "%s-%s-namespace" .Release.Name .Chart.Name | lower | replace "_" "-" -}}
{{- end -}}

{{/* Refuses an upgrade that would fail halfway or do harm, before helm changes any object. */}}
{{- define "kvd.validateUpgrade" -}}
{{- $name := include "kvd.fullname" . -}}
{{- $ns := include "kvd.namespace" . -}}
{{- with include "kvd.installed" (list . "apps/v1" "StatefulSet" $name) -}}
{{- $set := fromJson . -}}
{{- /* Kubernetes would refuse the new selector of the StatefulSet only after the Services have got theirs. */ -}}
{{- $label := get $set.spec.selector.matchLabels "app.kubernetes.io/name" -}}
{{- if ne $label (include "kvd.name" $) -}}
{{- fail (printf "nameOverride: the pods have the label app.kubernetes.io/name=%s, and Kubernetes cannot change that. Nothing was changed. Add --set nameOverride=%s" $label $label) -}}
{{- end -}}
{{- $old := include "kvd.persistenceOf" $set.spec.volumeClaimTemplates -}}
{{- $new := include "kvd.persistenceOf" (include "kvd.claimTemplates" $ | fromYamlArray) -}}
{{- if ne (empty $old) (empty $new) -}}
{{- fail "persistence.enabled cannot change in a running release. Nothing was changed. Save a snapshot, and restore it into a new release" -}}
{{- end -}}
{{- range $key, $was := fromJson ($old | default "{}") -}}
{{- $wanted := get (fromJson $new) $key -}}
{{- $orphan := printf "  kubectl -n %s delete statefulset %s --cascade=orphan" $ns $name -}}
{{- if ne $key "size" -}}
{{- if not (deepEqual $was $wanted) -}}
{{- $own := printf "-l app.kubernetes.io/instance=%s,app.kubernetes.io/name=%s" $.Release.Name $label -}}
{{- $pods := printf "  kubectl -n %s delete pod %s --field-selector=status.phase=Pending" $ns $own -}}
{{- $claims := printf `  kubectl -n %s get pvc %s -o 'jsonpath={.items[?(@.status.phase=="Pending")].metadata.name}' |%s    xargs -r kubectl -n %s delete pvc` $ns $own "\n" $ns -}}
{{- fail (printf "persistence.%s: the StatefulSet has %s, and Kubernetes cannot change that. Nothing was changed. Keep that value, or run these commands and repeat the upgrade to change it for new volumes. They keep running pods and all data, and delete only the claims that never got a volume:\n%s --ignore-not-found &&\n%s &&\n%s" $key (toJson $was) $orphan $pods $claims) -}}
{{- end -}}
{{- else if lt (include "kvd.bytes" $wanted | int64) (include "kvd.bytes" $was | int64) -}}
{{- fail (printf "persistence.size=%s: the volumes have %s, and cannot shrink. Nothing was changed. Add --set persistence.size=%s" $wanted $was $was) -}}
{{- else if ne (include "kvd.bytes" $wanted) (include "kvd.bytes" $was) -}}
{{- $claims := "" -}}
{{- range until (max 1 $set.spec.replicas | int) }}{{ $claims = printf "%s data-%s-%d" $claims $name . }}{{ end -}}
{{- $patch := printf `  kubectl -n %s patch pvc%s -p '{"spec":{"resources":{"requests":{"storage":"%s"}}}}' &&` $ns $claims $wanted -}}
{{- fail (printf "persistence.size=%s: the volumes have %s, and helm cannot resize them. Nothing was changed. To keep the size, add --set persistence.size=%s. To grow the volumes, run these commands and repeat the upgrade; the pods keep running:\n%s\n%s" $wanted $was $was $patch $orphan) -}}
{{- end -}}
{{- end -}}
{{- /* The Service changes at once, but the pods change one by one, or never. */ -}}
{{- if and (ne $.Values.service.type "ClusterIP") (not $.Values.service.allowUnauthenticated) -}}
{{- $inside := eq (dig "spec" "type" "ClusterIP" (lookup "v1" "Service" $ns $name)) "ClusterIP" -}}
{{- $authenticates := regexMatch `"KVCTL_(USER|CERT)"` (toJson $set.spec.template) -}}
{{- if and $inside (not (and $authenticates (eq (int $set.status.updatedReplicas) (int $set.status.replicas)))) -}}
{{- fail (printf "service.type=%s could expose running pods that need no login. Nothing was changed. Upgrade without it first, and wait until all pods are updated" $.Values.service.type) -}}
{{- end -}}
{{- end -}}
{{- else -}}
{{- if .Release.IsUpgrade -}}
{{- $recorded := dig "data" "namespace" "" (lookup "v1" "Secret" .Release.Namespace (include "kvd.namespaceRecord" .)) | b64dec -}}
{{- range list $ns .Release.Namespace $recorded | compact | uniq -}}
{{- range (lookup "apps/v1" "StatefulSet" . "").items -}}
{{- $ofRelease := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
{{- if and $ofRelease (regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) (dig "metadata" "labels" "helm.sh/chart" "" .)) -}}
{{- fail (printf "the new name %s/%s would replace the cluster %s/%s with an empty one. Nothing was changed. Keep nameOverride, fullnameOverride and namespaceOverride as they were. To add a second cluster to a parent chart, give its dependency an alias" $ns $name .metadata.namespace .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
