{{/* Flags of kvd that `config` cannot set, with the chart's value to use instead, if there is one. */}}
{{- define "kvd.ownedSettings" -}}
name: ""
data-dir: ""
listen-client-urls: ""
listen-client-http-urls: ""
advertise-client-urls: ""
listen-peer-urls: ""
initial-advertise-peer-urls: ""
listen-metrics-urls: ""
initial-cluster: ""
initial-cluster-state: ""
initial-cluster-token: bootstrap.token or bootstrap.tokenSecret
join: ""
kubernetes-statefulset: ""
kubernetes-namespace: ""
kubernetes-node: ""
helm-chart: ""
kubernetes-peer-service: ""
desired-replicas-source: membership.desiredReplicas.source
desired-replicas-file: ""
bootstrap-marker: rbac.create
bootstrap-on-total-loss: bootstrap.onTotalLoss
standby-learners: membership.standbyLearners
max-voters: membership.maxVoters
heartbeat-interval: raft.heartbeatInterval
election-timeout: raft.electionTimeout
leader-priority: leaderPriorities
quota-backend-bytes: storage.quotaBackendBytes
quotas: quotas
auto-compaction-mode: compaction.mode
auto-compaction-retention: compaction.retention
shutdown-delay: shutdown.delay
shutdown-drain-timeout: shutdown.drainTimeout
shutdown-guard-max-wait: shutdown.quorumGuardMaxWait
termination-grace-period: terminationGracePeriodSeconds
log-level: logLevel
busy-poll: busyPoll
force-new-cluster: recovery.forceNewCluster
backup-url: backup.url
backup-key-file: backup.secretName
backup-interval: backup.interval
backup-retention: backup.retention
restore-from: restore.source
restore-cluster-id: restore.source.clusterId
restore-to-time: restore.source.time
restore-to-revision: restore.source.revision
restore-bump-revision: restore.bumpRevision
peer-secret-file: peer.secretName
peer-secret-name: peer.secretName
peer-cert-file: peer.secretName
peer-key-file: peer.secretName
peer-client-cert-file: peer.secretName
peer-client-key-file: peer.secretName
peer-trusted-ca-file: peer.secretName
peer-client-cert-auth: peer.secretName
peer-crl-file: peer.secretName
peer-cert-allowed-cn: peer.secretName
peer-cert-allowed-hostname: peer.secretName
peer-auto-tls: peer.secretName
cert-file: tls.client
key-file: tls.client
auto-tls: tls.client.generate
auto-tls-hosts: tls.client.extraDnsNames
auto-tls-secret-name: tls.client.generate
self-signed-cert-validity: tls.client
trusted-ca-file: tls.client.requireCertificates
client-cert-auth: tls.client.requireCertificates
auth-root-password-file: auth.secretName
auth-secret-name: auth.enabled
auth-users-file: auth.users
auth-kubernetes: auth.serviceAccountAudience
config-file: ""
runtime-config-file: ""
{{- end -}}

{{/* Flags of kvd that `config` can set. Generated: KVD_REWRITE=1 pytest -k free_flags */}}
{{- define "kvd.freeSettings" -}}
[audit-log, audit-prefix, auth-token, auth-token-ttl, backup-verify-interval, bcrypt-cost, cipher-suites,
  client-cert-allowed-cn, client-cert-allowed-hostname, client-crl-file, compact-hash-check-time,
  console, console-read-only, cors, distributed-tracing-address, distributed-tracing-instance-id,
  distributed-tracing-sampling-rate, distributed-tracing-service-name, enable-distributed-tracing,
  enable-grpc-gateway, enable-log-rotation, grpc-keepalive-interval, grpc-keepalive-min-time,
  grpc-keepalive-timeout, host-whitelist, log-format, log-outputs, log-rotation-config-json,
  max-concurrent-streams, max-key-bytes, max-learners, max-request-bytes, max-txn-ops, membership-timeout,
  memory-bytes, public-quota-prefixes, scrub-interval, slow-member-tolerance, snapshot-format,
  tls-max-version, tls-min-version, wal-dir, warning-unary-request-duration, watch-progress-notify-interval]
{{- end -}}

{{/* Numbers in a values file are floats. Printed directly, a large one would become 1e+07. */}}
{{- define "kvd.retention" -}}
{{- $retention := .Values.compaction.retention -}}
{{- ternary (printf "%d" (int64 $retention)) (toString $retention) (kindIs "float64" $retention) -}}
{{- end -}}

{{/* Settings that kvd reads again while it runs. Changes do not restart the pods. */}}
{{- define "kvd.runtimeConfig" -}}
quota-backend-bytes: {{ include "kvd.quota" . }}
log-level: {{ .Values.logLevel }}
{{- with .Values.quotas }}
quotas:
{{- range $prefix, $limits := . }}{{ if $limits }}
  {{ quote $prefix }}: {{ toJson $limits }}
{{- end }}{{ end }}
{{- end }}
{{- with .Values.recovery.forceNewCluster }}{{ if .pod }}
force-new-cluster: {{ printf "%s=%s" .pod .cluster }}
{{- end }}{{ end }}
{{- end -}}

{{/* kvd.yaml: flags by name. It must not depend on replicaCount, or scaling would restart all pods. */}}
{{- define "kvd.config" -}}
{{- $v := .Values -}}
{{- $name := include "kvd.fullname" . -}}
{{- /* Without persistence or a backup the flag stays unset, and kvd starts empty when it sees the emptyDir. */ -}}
{{- $loss := ternary "halt" (ternary "" "restore" (empty $v.backup.url)) $v.persistence.enabled -}}
{{- if ne (toString $v.bootstrap.onTotalLoss) "reinitialize" -}}
{{- $loss = $v.bootstrap.onTotalLoss | default $loss -}}
{{- else if $loss -}}
{{- fail "bootstrap.onTotalLoss=reinitialize was removed, because it could replace a cluster whose data still exists; add --set bootstrap.onTotalLoss= to clear it. To start empty after losing all volumes, run \"kvctl recover forget\", and set a new backup.url if there is one" -}}
{{- end -}}
{{- if and (eq $loss "restore") (not $v.backup.url) }}{{ fail "bootstrap.onTotalLoss=restore needs backup.url; set it, or choose halt" }}{{ end -}}
{{- $config := dict
  "data-dir" "/var/lib/kvd/data"
  "listen-client-urls" (print (include "kvd.scheme" .) "://0.0.0.0:2379" (ternary "" ",http://0.0.0.0:2379" (not $v.tls.client.allowPlaintext)))
  "listen-peer-urls" "http://0.0.0.0:2380"
  "listen-metrics-urls" "http://0.0.0.0:2381"
  "kubernetes-statefulset" $name
  "kubernetes-namespace" (include "kvd.namespace" .)
  "kubernetes-peer-service" (printf "%s-peer" $name)
  "desired-replicas-source" $v.membership.desiredReplicas.source
  "desired-replicas-file" "/etc/kvd/topology/replicas"
  "bootstrap-marker" (ternary "configmap" "none" $v.rbac.create)
  "standby-learners" $v.membership.standbyLearners
  "max-voters" $v.membership.maxVoters
  "heartbeat-interval" $v.raft.heartbeatInterval
  "election-timeout" $v.raft.electionTimeout
  "busy-poll" $v.busyPoll
  "auto-compaction-mode" $v.compaction.mode
  "auto-compaction-retention" (include "kvd.retention" .)
  "shutdown-delay" $v.shutdown.delay
  "shutdown-drain-timeout" $v.shutdown.drainTimeout
  "shutdown-guard-max-wait" $v.shutdown.quorumGuardMaxWait
  "termination-grace-period" (printf "%ds" (int64 $v.terminationGracePeriodSeconds))
-}}
{{- with $loss }}{{ $_ := set $config "bootstrap-on-total-loss" . }}{{ end -}}
{{- if not (or $v.bootstrap.token $v.bootstrap.tokenSecret.name) -}}
{{- $_ := set $config "initial-cluster-token" (printf "%s/%s" (include "kvd.namespace" .) $name) -}}
{{- end -}}
{{- $priorities := list -}}
{{- range $ordinal, $priority := $v.leaderPriorities -}}
{{- $priorities = append $priorities (printf "%s-%d=%d" $name $ordinal (int64 $priority)) -}}
{{- $_ := set $config "leader-priority" (join "," $priorities) -}}
{{- end -}}
{{- if and $v.restore.enabled $v.restore.source.upload -}}
{{- $_ := set $config "restore-from" "-" -}}
{{- else if $v.restore.enabled -}}
{{- $_ := set $config "restore-from" ($v.restore.source.url | default (printf "/restore/%s" $v.restore.source.pvc.file)) -}}
{{- $_ := set $config "restore-bump-revision" (int64 $v.restore.bumpRevision) -}}
{{- end -}}
{{- $config = mergeOverwrite $config (include "kvd.securityConfig" . | fromYaml) (include "kvd.backupConfig" . | fromYaml) (deepCopy $v.config) -}}
{{- range $flag, $size := $v.config -}}
{{- if hasSuffix "-bytes" $flag }}{{ $_ := set $config $flag (include "kvd.bytes" $size | int64) }}{{ end -}}
{{- end -}}
{{- with include "kvd.serviceOrigins" . | fromYamlArray -}}
{{- $_ := set $config "cors" (append . $config.cors | compact | join ",") -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}
