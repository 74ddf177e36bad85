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
join: ""
kubernetes-statefulset: ""
kubernetes-namespace: ""
kubernetes-node: ""
helm-chart: ""
kubernetes-peer-service: ""
desired-replicas-source: ""
desired-replicas-file: ""
bootstrap-marker: ""
quotas: quotas
termination-grace-period: ""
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
auth-new-clusters-only: auth.enabled
auth-users-file: auth.users
auth-kubernetes: auth.serviceAccountAudience
config-file: ""
runtime-config-file: ""
{{- end -}}

{{/* Flags of kvd that `config` can set. Generated: KVD_REWRITE=1 pytest -k free_flags */}}
{{- define "kvd.freeSettings" -}}
[audit-log, audit-prefix, auth-token, auth-token-ttl, auto-compaction-mode, auto-compaction-retention,
  backup-verify-interval, bcrypt-cost, bootstrap-on-total-loss, busy-poll, cipher-suites, client-cert-allowed-cn,
  client-cert-allowed-hostname, client-crl-file, compact-hash-check-time, console, console-read-only,
  cors, distributed-tracing-address, distributed-tracing-instance-id, distributed-tracing-sampling-rate,
  distributed-tracing-service-name, election-timeout, enable-distributed-tracing, enable-grpc-gateway,
  enable-log-rotation, grpc-keepalive-interval, grpc-keepalive-min-time, grpc-keepalive-timeout,
  heartbeat-interval, host-whitelist, initial-cluster-token, leader-priority, log-format, log-level,
  log-outputs, log-rotation-config-json, max-concurrent-streams, max-key-bytes, max-learners,
  max-request-bytes, max-txn-ops, max-voters, membership-timeout, memory-bytes, public-quota-prefixes,
  quota-backend-bytes, scrub-interval, shutdown-delay, shutdown-drain-timeout, shutdown-guard-max-wait,
  slow-member-tolerance, snapshot-format, standby-learners, tls-max-version, tls-min-version,
  wal-dir, warning-unary-request-duration, watch-progress-notify-interval]
{{- end -}}

{{/*
The flags that `config` can change, with the chart's defaults. These are not in values.yaml, because
`helm upgrade --reuse-values` ignores a new chart's values.yaml.
*/}}
{{- define "kvd.flags" -}}
{{- $flags := dict
  "initial-cluster-token" (printf "%s/%s" .Release.Namespace (include "kvd.fullname" .))
  "auto-compaction-retention" "1h"
  "busy-poll" false
  "shutdown-delay" "5s"
  "shutdown-drain-timeout" "15s"
  "shutdown-guard-max-wait" "120s"
  "log-level" "info"
  "quota-backend-bytes" 0
-}}
{{- /* Without persistence or a backup the flag stays unset, and kvd starts empty when it sees the emptyDir. */ -}}
{{- if or .Values.persistence.enabled .Values.backup.url -}}
  {{- $_ := set $flags "bootstrap-on-total-loss" (ternary "halt" "restore" .Values.persistence.enabled) -}}
{{- end -}}
{{- range $flag, $value := .Values.config -}}
  {{- if hasSuffix "-bytes" $flag }}{{ $value = include "kvd.bytes" $value | int64 }}{{ end -}}
  {{- $_ := set $flags $flag $value -}}
{{- end -}}
{{- toYaml $flags -}}
{{- end -}}

{{/* Time for a member to wait for a quorum, or 45 s for its removal, then to drain its clients and close its files. */}}
{{- define "kvd.gracePeriod" -}}
{{- $flags := include "kvd.flags" . | fromYaml -}}
{{- $wait := get $flags "shutdown-guard-max-wait" | include "kvd.seconds" | max 45 -}}
{{- add $wait (get $flags "shutdown-delay" | include "kvd.seconds") (get $flags "shutdown-drain-timeout" | include "kvd.seconds") 40 -}}
{{- end -}}

{{/* The --runtime-config-file, which kvd reloads while it runs. Changes don't restart the pods. */}}
{{- define "kvd.runtimeConfig" -}}
{{- pick (include "kvd.flags" . | fromYaml) "log-level" "quota-backend-bytes" | toYaml }}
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

{{/* The --config-file. It must not depend on replicaCount, or scaling would restart all pods. */}}
{{- define "kvd.config" -}}
{{- $name := include "kvd.fullname" . -}}
{{- $config := dict
  "data-dir" "/var/lib/kvd/data"
  "listen-client-urls" (print (include "kvd.scheme" .) "://0.0.0.0:2379" (ternary "" ",http://0.0.0.0:2379" (not .Values.tls.client.allowPlaintext)))
  "listen-peer-urls" "http://0.0.0.0:2380"
  "listen-metrics-urls" "http://0.0.0.0:2381"
  "kubernetes-statefulset" $name
  "kubernetes-namespace" .Release.Namespace
  "kubernetes-peer-service" (print $name "-peer")
  "termination-grace-period" (print (include "kvd.gracePeriod" .) "s")
-}}
{{- $flags := omit (include "kvd.flags" . | fromYaml) "log-level" "quota-backend-bytes" -}}
{{- $config = mergeOverwrite $config (include "kvd.securityConfig" . | fromYaml) (include "kvd.backupConfig" . | fromYaml) $flags -}}
{{- with include "kvd.serviceOrigins" . | fromYamlArray -}}
  {{- $_ := set $config "cors" (append . $config.cors | compact | join ",") -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}
