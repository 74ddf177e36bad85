{{/* The Secret with the certificate of the client port. Empty: no TLS, or the members generate the certificate. */}}
{{- define "kvd.tlsSecret" -}}
{{- if .Values.tls.client.issuerRef -}}
{{- include "kvd.fullname" . }}-tls
{{- else -}}
{{- .Values.tls.client.secretName -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the client port has TLS. */}}
{{- define "kvd.tls" -}}
{{- if or (include "kvd.tlsSecret" .) .Values.tls.client.generate }}true{{ end -}}
{{- end -}}

{{/* Not empty unless auth.enabled is false. If it is unset, kvd decides whether the root password applies. */}}
{{- define "kvd.hasRootPassword" -}}
{{- if or .Values.auth.enabled (kindIs "invalid" .Values.auth.enabled) }}true{{ end -}}
{{- end -}}

{{/* Not empty if clients must authenticate. TLS alone keeps no client out, and an unset auth.enabled leaves an
existing cluster open. */}}
{{- define "kvd.authenticates" -}}
{{- if or .Values.auth.enabled .Values.tls.client.requireCertificates }}true{{ end -}}
{{- end -}}

{{/* Not empty if clients must use TLS and authenticate. */}}
{{- define "kvd.openToAllNamespaces" -}}
{{- if and (include "kvd.tls" .) (not .Values.tls.client.allowPlaintext) }}{{ include "kvd.authenticates" . }}{{ end -}}
{{- end -}}

{{- define "kvd.scheme" -}}
{{- if include "kvd.tls" . }}https{{ else }}http{{ end -}}
{{- end -}}

{{/* What a service mesh may assume about the client port. */}}
{{- define "kvd.clientProtocol" -}}
{{- if .Values.tls.client.allowPlaintext }}tcp{{ else if include "kvd.tls" . }}tls{{ else }}grpc{{ end -}}
{{- end -}}

{{/* A list of the names of the Services and pods, as clients may write them. */}}
{{- define "kvd.dnsNames" -}}
{{- $name := include "kvd.fullname" . -}}
{{- $ns := .Release.Namespace -}}
{{- range $host := list $name (print $name "-headless") (print "*." $name "-peer") }}
{{- range list "" (print "." $ns) (print "." $ns ".svc") (print "." $ns ".svc." ($.Values.clusterDomain | default "cluster.local")) }}
{{- /* Many verifiers reject a wildcard above a single label. */}}
{{- if or . (not (hasPrefix "*" $host)) }}
- {{ print $host . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- range .Values.tls.client.extraDnsNames }}
- {{ quote . }}
{{- end }}
{{- end -}}

{{/* The origins of the Service, for --cors. WebSocket libraries send the URL that they connect to as their origin,
some with http:// even for TLS. NAME.NAMESPACE is left out because it can be a public domain, such as kvd.dev, whose
owner could then reach kvd through a browser. An http:// page must never use a browser's client certificate. */}}
{{- define "kvd.serviceOrigins" -}}
{{- if not .Values.tls.client.requireCertificates -}}
{{- $name := include "kvd.fullname" . -}}
{{- $qualified := printf "%s.%s.svc" $name .Release.Namespace -}}
{{- $port := ternary "" (printf ":%d" (int .Values.service.port)) (eq (int .Values.service.port) 80) -}}
{{- range list $name $qualified (print $qualified "." (.Values.clusterDomain | default "cluster.local")) }}
- http://{{ . }}{{ $port }}
{{- end }}
{{- end -}}
{{- end -}}

{{- define "kvd.usersSecret" -}}
{{- tpl (.Values.auth.usersSecretName | default (print (include "kvd.fullname" .) "-users")) . -}}
{{- end -}}

{{/* The content of --auth-users-file. */}}
{{- define "kvd.users" -}}
{{- $users := dict -}}
{{- range $key, $user := .Values.auth.users }}{{ if kindIs "map" $user -}}
{{- if ne 1 (len (compact (list $user.passwordKey $user.serviceAccount $user.certificate))) -}}
{{- fail (printf "auth.users.%s must set exactly one of passwordKey, serviceAccount or certificate" $key) -}}
{{- end -}}
{{- $name := $key -}}
{{- $entry := pick $user "read" "readwrite" "roles" -}}
{{- if $user.passwordKey -}}
{{- $_ := set $entry "password-file" (print "/run/kvd/users/" $user.passwordKey) -}}
{{- else if $user.serviceAccount -}}
{{- $account := tpl $user.serviceAccount $ -}}
{{- if not (regexMatch "^([-a-z0-9]+/)?[-.a-z0-9]+$" $account) -}}
{{- fail (printf "auth.users.%s.serviceAccount=%s must be NAME or NAMESPACE/NAME" $key $account) -}}
{{- else if not $.Values.auth.serviceAccountAudience -}}
{{- fail (printf "auth.users.%s.serviceAccount requires auth.serviceAccountAudience, such as kvd" $key) -}}
{{- end -}}
{{- $name = print "system:serviceaccount:" (ternary (replace "/" ":" $account) (print $.Release.Namespace ":" $account) (contains "/" $account)) -}}
{{- else if not $.Values.tls.client.requireCertificates -}}
{{- fail (printf "auth.users.%s.certificate requires tls.client.requireCertificates=true" $key) -}}
{{- end -}}
{{- if eq $name "root" -}}
{{- fail "auth.users.root: kvd creates this user itself; choose another name, with roles: [root]" -}}
{{- else if hasKey $users $name -}}
{{- fail (printf "auth.users declares %s twice; merge the two entries" $name) -}}
{{- end -}}
{{- $_ := set $users $name $entry -}}
{{- end }}{{ end -}}
{{- toYaml $users -}}
{{- end -}}

{{/* kvd's flags for the peer secret, TLS and users. */}}
{{- define "kvd.securityConfig" -}}
{{- $name := include "kvd.fullname" . -}}
{{- if .Values.peer.secretName }}
peer-secret-file: /run/kvd/peer/keys
{{- else }}
peer-secret-name: {{ $name }}-peer
{{- end }}
{{- if include "kvd.tlsSecret" . }}
cert-file: /run/kvd/tls/tls.crt
key-file: /run/kvd/tls/tls.key
{{- else if .Values.tls.client.generate }}
auto-tls: true
auto-tls-secret-name: {{ $name }}-auto-ca
auto-tls-hosts: {{ include "kvd.dnsNames" . | fromYamlArray | join "," | quote }}
{{- end }}
auth-users-file: /etc/kvd/users.yaml
{{- if .Values.tls.client.requireCertificates }}
trusted-ca-file: /run/kvd/tls/ca.crt
client-cert-auth: true
{{- end }}
{{- if include "kvd.hasRootPassword" . }}
auth-root-password-file: /run/kvd/root/password
{{- if not .Values.auth.enabled }}
auth-new-clusters-only: true
{{- end }}
{{- if not .Values.auth.secretName }}
auth-secret-name: {{ $name }}-root
{{- end }}
{{- end }}
{{- with .Values.auth.serviceAccountAudience }}
auth-kubernetes: {{ quote . }}
{{- end }}
{{- end -}}

{{/* The environment that lets kvctl log in as root, in the members' pods and in `helm test`. */}}
{{- define "kvd.kvctlEnv" -}}
{{- if .Values.tls.client.requireCertificates }}
- {name: KVCTL_CERT, value: /run/kvd/tls/tls.crt}
- {name: KVCTL_KEY, value: /run/kvd/tls/tls.key}
{{- end }}
{{- if include "kvd.hasRootPassword" . }}
- {name: KVCTL_USER, value: root}
- {name: KVCTL_PASSWORD_FILE, value: /run/kvd/root/password}
{{- end }}
{{- end -}}

{{/* A volume with entries of a Secret. Arguments: volume, Secret, entries. Kubernetes reports a
missing entry in the events of the pod. The mode is 0440, because kvd warns of world-readable keys. */}}
{{- define "kvd.secretVolume" }}
- name: {{ index . 0 }}
  secret:
    secretName: {{ index . 1 | quote }}
    defaultMode: 288
    items:
      {{- range slice . 2 }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end -}}

{{- define "kvd.memberSecretVolumes" -}}
{{- /* Always mounted, so that the first user needs no restart either. */}}
- name: users
  secret: {secretName: {{ include "kvd.usersSecret" . | quote }}, defaultMode: 288, optional: true}
{{- with include "kvd.backupSecret" . }}
{{- /* All entries, because some are optional. */}}
- name: backup
  secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}
{{- with .Values.peer.secretName }}
{{- include "kvd.secretVolume" (list "peer" . "keys") }}
{{- end }}
{{- with include "kvd.tlsSecret" . }}
{{- include "kvd.secretVolume" (list "tls" . "ca.crt" "tls.crt" "tls.key") }}
{{- end }}
{{- if .Values.auth.secretName }}
{{- include "kvd.secretVolume" (list "root" .Values.auth.secretName "password") }}
{{- else if include "kvd.hasRootPassword" . }}
{{- /* kvd writes the root password here. It must not reach a disk. */}}
- name: root
  emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- end }}
{{- end -}}

{{- define "kvd.testSecretVolumes" -}}
{{- with include "kvd.tlsSecret" . }}
{{- $pair := ternary (list "tls.crt" "tls.key") list $.Values.tls.client.requireCertificates }}
{{- include "kvd.secretVolume" (concat (list "tls" . "ca.crt") $pair) }}
{{- end }}
{{- if .Values.tls.client.generate }}
- name: tls
  configMap: {name: {{ include "kvd.fullname" . }}-auto-ca, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- if include "kvd.hasRootPassword" . }}
{{- $secret := .Values.auth.secretName | default (printf "%s-root" (include "kvd.fullname" .)) }}
{{- include "kvd.secretVolume" (list "root" $secret "password") }}
{{- end }}
{{- end -}}

{{/* The mounts for one of the two lists of volumes above. */}}
{{- define "kvd.secretMounts" -}}
{{- range fromYamlArray . }}
- {name: {{ .name }}, mountPath: /run/kvd/{{ .name }}}
{{- end }}
{{- end -}}
