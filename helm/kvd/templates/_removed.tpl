{{/*
Values that chart 0.3.0 had, each with its default and either the flag that replaces it or other advice.
`helm upgrade --reuse-values` carries the old defaults along, so those are accepted, and values.schema.json must
still allow each path.
*/}}
{{- define "kvd.removedValues" -}}
allowEvenReplicas: {default: false, advice: an even number of voters now only causes a warning}
bootstrap.maxFounders: {default: 3, advice: "up to 3 members bootstrap the cluster, and the others join them"}
bootstrap.onTotalLoss: {default: "", flag: bootstrap-on-total-loss}
bootstrap.token: {default: "", flag: initial-cluster-token}
bootstrap.tokenSecret.key: {default: token, advice: "put the token, which isn't confidential, into config.initial-cluster-token"}
bootstrap.tokenSecret.name: {default: "", advice: "put the token, which isn't confidential, into config.initial-cluster-token"}
busyPoll: {default: false, flag: busy-poll}
clientHeadlessService.enabled: {default: true, advice: the headless Service for clients is always created}
compaction.mode: {default: periodic, flag: auto-compaction-mode}
compaction.retention: {default: 1h, flag: auto-compaction-retention}
config.lease-reads: {default: false, advice: linearizable reads always use ReadIndex}
leaderPriorities: {default: [], flag: leader-priority}
logLevel: {default: info, flag: log-level}
membership.desiredReplicas.pollInterval: {default: 10s, advice: the leader polls once per config.membership-timeout}
membership.desiredReplicas.source: {default: apiserver, advice: "members always read the StatefulSet, so they need to reach the API server with the permissions in templates/role.yaml"}
membership.maxCatchingUp: {default: 2, advice: up to 2 new members copy the data at a time}
membership.maxVoters: {default: 7, flag: max-voters}
membership.replaceAfterInactive: {default: 10s, flag: membership-timeout}
membership.stabilityWindow: {default: 30s, advice: a surplus member is removed after 3 times config.membership-timeout}
membership.standbyLearners: {default: false, flag: standby-learners}
membership.unreachableBeforeRemove: {default: 30s, advice: a surplus member is removed after 3 times config.membership-timeout}
pdb.unhealthyPodEvictionPolicy: {default: IfHealthyBudget, advice: "an unready pod is evicted only while all others are ready, because it may still be voting"}
raft.electionTimeout: {default: 1000, flag: election-timeout}
raft.heartbeatInterval: {default: 100, flag: heartbeat-interval}
shutdown.delay: {default: 5s, flag: shutdown-delay}
shutdown.drainTimeout: {default: 15s, flag: shutdown-drain-timeout}
shutdown.leaveTimeout: {default: 45s, advice: a member that is scaled down waits 45s for its removal}
shutdown.quorumGuardMaxWait: {default: 120s, flag: shutdown-guard-max-wait}
spread.hostKey: {default: kubernetes.io/hostname, advice: use topologySpreadConstraints and affinity to spread pods by another label}
storage.memoryLimitFraction: {default: 0.5, advice: "use config.memory-bytes instead, which defaults to 50% of the memory limit"}
storage.quotaBackendBytes: {default: "", flag: quota-backend-bytes}
terminationGracePeriodSeconds: {default: 180, advice: the chart now computes it from the shutdown flags}
{{- end -}}

{{/* Rejects the removed values that differ from their defaults, all in one error. */}}
{{- define "kvd.validateRemoved" -}}
{{- /* This one gets no --set advice, because clearing it would move the objects and so start an empty cluster. */ -}}
{{- with .Values.namespaceOverride }}{{ if ne . $.Release.Namespace -}}
  {{- fail (printf "namespaceOverride=%s: this value was removed. For a new cluster, install the chart with --namespace=%s. For an existing one, don't just delete the value; move the release as described in docs/operate/upgrade.md#a-release-with-namespaceoverride" . .) -}}
{{- end }}{{ end -}}

{{- /* For a subchart, the base path is like parent/charts/kvd/templates. */ -}}
{{- $prefix := regexReplaceAll "^[^/]*/|charts/|templates$" .Template.BasePath "" | replace "/" "." -}}
{{- $changes := list -}}
{{- $options := list -}}
{{- range $path, $removed := include "kvd.removedValues" . | fromYaml -}}
  {{- $value := $.Values -}}
  {{- range splitList "." $path -}}
    {{- if kindIs "map" $value }}{{ $value = index $value . }}{{ end -}}
  {{- end -}}
  {{- /* Compare as text, because --set makes 0.5 a string and 3 an integer, while a values file has floats. */ -}}
  {{- $given := toJson $value | trimAll "\"" -}}
  {{- if not (has $given (list "null" (toJson $removed.default | trimAll "\""))) -}}
    {{- if eq $given "reinitialize" }}{{ $removed = dict "default" "" "advice" "only pods with neither persistence nor a backup start empty, and they need no setting" }}{{ end -}}
    {{- $changes = append $changes (printf "%s=%s: %s" $path $given ($removed.advice | default (printf "set config.%s instead" $removed.flag))) -}}
    {{- $options = append $options (printf "--set-json '%s%s=%s'" $prefix $path (toJson $removed.default)) -}}
    {{- if kindIs "slice" $value -}}
      {{- $pods := list -}}
      {{- range $ordinal, $priority := $value }}{{ $pods = append $pods (printf "%s-%d=%v" (include "kvd.fullname" $) $ordinal $priority) }}{{ end -}}
      {{- $value = join "," $pods -}}
    {{- end -}}
    {{- if and $removed.flag (not (hasKey $.Values.config (toString $removed.flag))) -}}
      {{- $options = append $options (printf "--set-json '%sconfig.%s=%s'" $prefix $removed.flag (toJson $value | replace "'" `'\''`)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if $changes -}}
  {{- fail (printf "these values were removed:\n  %s\nUpdate your values file accordingly. With --reuse-values, these options move the flags and reset the rest:\n  %s" (join "\n  " $changes) (join " " $options)) -}}
{{- end -}}
{{- end -}}
