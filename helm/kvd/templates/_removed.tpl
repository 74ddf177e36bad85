{{/* Values that earlier charts had, with their last default and what replaces them. `helm upgrade --reuse-values`
carries the old defaults along, so those are accepted. values.schema.json must still allow each path. */}}
{{- define "kvd.removedValues" -}}
bootstrap.maxFounders:
  default: 3
  advice: up to 3 members bootstrap the cluster, and the others join them
clientHeadlessService.enabled:
  default: true
  advice: the headless Service for clients is always created
config.lease-reads:
  default: false
  advice: linearizable reads always use ReadIndex
membership.desiredReplicas.pollInterval:
  default: 10s
  advice: the leader polls once per config.membership-timeout
membership.maxCatchingUp:
  default: 2
  advice: up to 2 new members copy the data at a time
membership.replaceAfterInactive:
  default: 10s
  advice: use config.membership-timeout instead
membership.stabilityWindow:
  default: 30s
  advice: use config.membership-timeout instead; a surplus member is removed after 3 times that timeout
membership.unreachableBeforeRemove:
  default: 30s
  advice: use config.membership-timeout instead; a surplus member is removed after 3 times that timeout
shutdown.leaveTimeout:
  default: 45s
  advice: a member that is scaled down waits 45s for its removal
spread.hostKey:
  default: kubernetes.io/hostname
  advice: use topologySpreadConstraints and affinity to spread pods by another label
storage.memoryLimitFraction:
  default: 0.5
  advice: use config.memory-bytes instead, which defaults to 50% of the memory limit
{{- end -}}

{{/* Rejects a removed value that differs from its last default. */}}
{{- define "kvd.validateRemoved" -}}
{{- range $path, $removed := include "kvd.removedValues" . | fromYaml -}}
{{- $value := $.Values -}}
{{- range splitList "." $path -}}
{{- if kindIs "map" $value }}{{ $value = index $value . }}{{ end -}}
{{- end -}}
{{- /* Compare as text, because --set makes 0.5 a string and 3 an integer, while a values file has floats. */ -}}
{{- $given := toJson $value | trimAll "\"" -}}
{{- $default := toJson $removed.default | trimAll "\"" -}}
{{- if not (has $given (list "null" $default)) -}}
{{- fail (printf "%s=%s: this value was removed; %s. Delete it from your values, or with --reuse-values add --set %s=%s" $path $given $removed.advice $path $default) -}}
{{- end -}}
{{- end -}}
{{- end -}}
