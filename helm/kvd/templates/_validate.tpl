{{/* Checks that the schema cannot express. Each error says what to change. */}}
{{- define "kvd.validate" -}}
{{- $v := .Values -}}
{{- /* A schema error would invite deleting this value, and the check in _upgrade.tpl cannot stop that under Argo CD. */ -}}
{{- if and $v.namespaceOverride (ne (toString $v.namespaceOverride) .Release.Namespace) -}}
{{- fail (printf "namespaceOverride=%v is not supported. For a new cluster, install the chart with --namespace=%[1]v. For an existing one, don't just delete the value, which would replace the cluster with an empty one; move the release as described in CHANGELOG.md#a-release-with-namespaceoverride" $v.namespaceOverride) -}}
{{- end -}}
{{- $name := include "kvd.fullname" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "%s is not a valid name for a Service: it must start with a letter and contain only a-z, 0-9 and -; set fullnameOverride" $name) -}}
{{- end -}}
{{- /* Kubernetes accepts such a StatefulSet, but then fails to create its pods. */ -}}
{{- $resources := $v.resources | default dict -}}
{{- range $resource, $limit := $resources.limits -}}
{{- $request := get ($resources.requests | default dict) $resource -}}
{{- if and $request $limit (gt (include "kvd.quantity" $request | float64) (include "kvd.quantity" $limit | float64)) -}}
{{- fail (printf "resources.requests.%[1]s=%[2]s exceeds resources.limits.%[1]s=%[3]s; set both, because the chart may have a default for the other" $resource (include "kvd.quantityText" $request) (include "kvd.quantityText" $limit)) -}}
{{- end -}}
{{- end -}}
{{- $flags := include "kvd.flags" . | fromYaml -}}
{{- $maxVoters := get $flags "max-voters" | default 7 | int64 -}}
{{- if and (gt (int64 $v.replicaCount) $maxVoters) (not (get $flags "standby-learners")) -}}
{{- fail (printf "replicaCount=%d exceeds config.max-voters=%d; increase it, or set config.standby-learners=true to run the extra members as non-voting standbys" (int64 $v.replicaCount) $maxVoters) -}}
{{- end -}}
{{- $heartbeat := get $flags "heartbeat-interval" | default 100 | int64 -}}
{{- $election := get $flags "election-timeout" | default 1000 | int64 -}}
{{- if lt $election (mul 5 $heartbeat) -}}
{{- fail (printf "config.election-timeout=%d must be at least 5 times config.heartbeat-interval=%d" $election $heartbeat) -}}
{{- end -}}
{{- /* kvd accepts most of these sizes, so a forgotten unit would roll out to all pods and stop all writes. */ -}}
{{- range $flag, $minimum := dict "quota-backend-bytes" "1Mi" "memory-bytes" "32Mi" "max-request-bytes" "1Ki" "max-key-bytes" "64" -}}
{{- $bytes := get $flags $flag | int64 -}}
{{- if and $bytes (lt $bytes (include "kvd.bytes" $minimum | int64)) -}}
{{- fail (printf "config.%s is only %d bytes, but the minimum is %s; add a unit such as Ki, Mi or Gi" $flag $bytes $minimum) -}}
{{- end -}}
{{- end -}}
{{- if gt (include "kvd.gracePeriod" . | int64) 86400 -}}
{{- fail "config.shutdown-guard-max-wait, shutdown-delay and shutdown-drain-timeout add up to more than a day, and each pod could take that long to stop; reduce them" -}}
{{- end -}}
{{- $quota := get $flags "quota-backend-bytes" | int64 -}}
{{- if and $quota $v.persistence.enabled (gt (add (mul 2 $quota) 1073741824) (include "kvd.bytes" $v.persistence.size | int64)) -}}
{{- fail (printf "config.quota-backend-bytes=%d requires a volume of at least twice that size plus 1Gi, but persistence.size=%v; increase the volume or reduce the quota" $quota $v.persistence.size) -}}
{{- end -}}
{{- if and (eq (get $flags "bootstrap-on-total-loss") "restore") (not $v.backup.url) -}}
{{- fail "config.bootstrap-on-total-loss=restore requires backup.url; set it, or choose halt" -}}
{{- end -}}
{{- $before := "" -}}
{{- range $prefix, $limits := $v.quotas }}{{ if $limits -}}
{{- if or (not $prefix) (gt (len $prefix) 256) -}}
{{- fail (printf "quotas: the prefix %q must be 1 to 256 bytes long" $prefix) -}}
{{- end -}}
{{- if and $before (hasPrefix $before $prefix) -}}
{{- fail (printf "quotas: the prefixes %s and %s overlap; remove one of them" $before $prefix) -}}
{{- end -}}
{{- $before = $prefix -}}
{{- end }}{{ end -}}
{{- if and $v.restore.enabled $v.restore.source.upload $v.restore.source.pvc.claim -}}
{{- fail "restore.source.upload and restore.source.pvc.claim are both set; remove one of them" -}}
{{- end -}}
{{- if and $v.restore.enabled $v.restore.source.upload (include "kvd.bumpRevision" .) -}}
{{- fail "restore.bumpRevision has no effect with restore.source.upload; remove it, and pass --bump-revision to \"kvctl snapshot restore\"" -}}
{{- end -}}
{{- if and $v.restore.enabled (not $v.restore.source.upload) (not $v.restore.source.url) (not (and $v.restore.source.pvc.claim $v.restore.source.pvc.file)) -}}
{{- fail "restore.enabled=true requires a source; set restore.source.url, restore.source.upload=true, or both restore.source.pvc.claim (a PersistentVolumeClaim) and restore.source.pvc.file (the backup's path on it)" -}}
{{- end -}}
{{- $source := ternary $v.restore.source dict $v.restore.enabled -}}
{{- if and $source.url (or $source.upload $v.restore.source.pvc.claim) -}}
{{- fail "restore.source.url cannot be combined with restore.source.upload or restore.source.pvc.claim; keep only one source" -}}
{{- end -}}
{{- if and (or $source.clusterId $source.time (int64 $source.revision)) (not $source.url) -}}
{{- fail "restore.source.clusterId, time and revision require restore.source.url; remove them to restore a file" -}}
{{- end -}}
{{- if and $source.time (int64 $source.revision) -}}
{{- fail "restore.source.time and restore.source.revision are both set; remove one of them" -}}
{{- end -}}
{{- if and $v.backup.privateCa (not $v.backup.secretName) -}}
{{- fail "backup.privateCa=true requires backup.secretName to name a Secret that contains \"ca.crt\"" -}}
{{- end -}}
{{- range $key, $url := dict "backup.url" $v.backup.url "restore.source.url" ($source.url | default "") -}}
{{- $mounted := false -}}
{{- range $v.extraVolumeMounts -}}
{{- $mounted = or $mounted (hasPrefix (printf "file://%s/" (clean .mountPath)) (print $url "/")) -}}
{{- end -}}
{{- if and (hasPrefix "file:" $url) (not $mounted) -}}
{{- fail (printf "%s=%s requires a volume that all pods share; add it to extraVolumes and extraVolumeMounts" $key $url) -}}
{{- end -}}
{{- end -}}
{{- if and $v.backup.url (not $v.backup.secretName) (not $v.backup.allowUnencrypted) -}}
{{- fail "backup.url requires an encryption key, or anyone who can read the backup gets all data and root access; set backup.secretName, or accept the risk with backup.allowUnencrypted=true" -}}
{{- end -}}
{{- if or (eq $v.peer.secretName (print $name "-peer")) (eq $v.auth.secretName (print $name "-root")) -}}
{{- fail (printf "the Secrets %s-peer and %s-root are managed by the chart; use a different name in peer.secretName and auth.secretName" $name $name) -}}
{{- end -}}
{{- if and $v.tls.client.secretName $v.tls.client.issuerRef -}}
{{- fail "tls.client.secretName and tls.client.issuerRef are both set; set one of them to an empty value" -}}
{{- end -}}
{{- if and $v.tls.client.generate (include "kvd.tlsSecret" .) -}}
{{- fail "tls.client.generate cannot be combined with tls.client.secretName or tls.client.issuerRef; keep only one source for the certificate" -}}
{{- end -}}
{{- if and $v.tls.client.extraDnsNames (not $v.tls.client.issuerRef) (not $v.tls.client.generate) -}}
{{- fail "tls.client.extraDnsNames requires tls.client.issuerRef or tls.client.generate; otherwise add the names to your own certificate" -}}
{{- end -}}
{{- if and $v.tls.client.requireCertificates (not (include "kvd.tlsSecret" .)) -}}
{{- fail "tls.client.requireCertificates requires your own CA, which also signs the client certificates; set tls.client.secretName or tls.client.issuerRef" -}}
{{- end -}}
{{- if and (or $v.tls.client.allowPlaintext $v.auth.serviceAccountAudience) (not (include "kvd.tls" .)) -}}
{{- fail "tls.client.allowPlaintext and auth.serviceAccountAudience require TLS; set tls.client.generate=true, tls.client.secretName or tls.client.issuerRef" -}}
{{- end -}}
{{- if and $v.tls.client.allowPlaintext (or $v.tls.client.requireCertificates $v.auth.serviceAccountAudience) -}}
{{- fail "tls.client.allowPlaintext cannot be combined with tls.client.requireCertificates or auth.serviceAccountAudience; move all clients to TLS first, then set it to false" -}}
{{- end -}}
{{- if and $v.auth.secretName (not $v.auth.enabled) -}}
{{- fail "auth.secretName requires auth.enabled=true" -}}
{{- end -}}
{{- if and (ne $v.service.type "ClusterIP") (not (include "kvd.authenticates" .)) (not $v.service.allowUnauthenticated) -}}
{{- fail (printf "service.type=%s could let clients outside Kubernetes read and change every key without authentication; set auth.enabled=true, or accept the risk with service.allowUnauthenticated=true" $v.service.type) -}}
{{- end -}}
{{- if and (or $v.service.nodePort $v.service.externalTrafficPolicy) (eq $v.service.type "ClusterIP") -}}
{{- fail "service.nodePort and service.externalTrafficPolicy require service.type=NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and (or $v.service.loadBalancerSourceRanges $v.service.loadBalancerClass) (ne $v.service.type "LoadBalancer") -}}
{{- fail "service.loadBalancerSourceRanges and service.loadBalancerClass require service.type=LoadBalancer" -}}
{{- end -}}
{{- $force := $v.recovery.forceNewCluster -}}
{{- if ne (empty $force.pod) (empty $force.cluster) -}}
{{- fail "recovery.forceNewCluster requires both pod and cluster; \"kvctl recover plan\" prints them" -}}
{{- end -}}
{{- if and $force.pod (not (regexMatch (printf "^%s-[0-9]+$" $name) $force.pod)) -}}
{{- fail (printf "recovery.forceNewCluster.pod=%s is not a pod of this StatefulSet; its pods are %s-0, %s-1 and so on" $force.pod $name $name) -}}
{{- end -}}
{{- if and $force.pod $v.restore.enabled -}}
{{- fail "restore.enabled and recovery.forceNewCluster are mutually exclusive; recover either from a backup or from a surviving volume" -}}
{{- end -}}
{{- $owned := include "kvd.ownedSettings" . | fromYaml -}}
{{- $free := include "kvd.freeSettings" . | fromYamlArray -}}
{{- range $key, $_ := $v.config -}}
{{- if hasKey $owned $key -}}
{{- fail (printf "config.%s: %s" $key (ternary "this flag is managed by the chart; remove it" (printf "set %s instead" (get $owned $key)) (eq (get $owned $key) ""))) -}}
{{- else if not (has $key $free) -}}
{{- fail (printf "config.%s: unknown kvd flag; valid flags are: %s" $key (join ", " $free)) -}}
{{- end -}}
{{- end -}}
{{- $retention := get $flags "auto-compaction-retention" | toJson | trimAll "\"" -}}
{{- $byRevision := eq (get $flags "auto-compaction-mode") "revision" -}}
{{- if and $byRevision (not (regexMatch "^[0-9]+$" $retention)) -}}
{{- fail (printf "config.auto-compaction-retention=%s: in revision mode it must be a number of revisions, such as 10000" $retention) -}}
{{- else if and (not $byRevision) (regexMatch "^[0-9]+$" $retention) (gt (int64 $retention) 8760) -}}
{{- fail (printf "config.auto-compaction-retention=%s: in periodic mode a number means hours, and this is more than a year; reduce it, or set config.auto-compaction-mode=revision" $retention) -}}
{{- end -}}
{{- range $v.extraEnv -}}
{{- if hasPrefix "KVD_" .name -}}
{{- fail (printf "extraEnv: %s would override settings that the chart has validated; set the corresponding chart value or config flag instead" .name) -}}
{{- end -}}
{{- end -}}
{{- range $key := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" -}}
{{- if or (hasKey $v.commonLabels $key) (hasKey $v.podLabels $key) -}}
{{- fail (printf "the label %s is reserved for the StatefulSet's selector; remove it from commonLabels and podLabels" $key) -}}
{{- end -}}
{{- end -}}
{{- if and $v.rbac.create (not $v.serviceAccount.create) (not $v.serviceAccount.name) -}}
{{- fail "serviceAccount.create=false would grant kvd's permissions to the namespace's default ServiceAccount; set serviceAccount.name" -}}
{{- end -}}
{{- end -}}
