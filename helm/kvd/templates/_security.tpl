{{/* The Secret with the certificate of the client port. Empty: no TLS. */}}
{{- define "kvd.tlsSecret" -}}
{{- if .Values.tls.client.issuerRef -}}
{{- include "kvd.fullname" . }}-tls
{{- else -}}
{{- .Values.tls.client.secretName -}}
{{- end -}}
{{- end -}}

{{/* Not empty if clients use TLS and must authenticate. TLS alone keeps no client out. */}}
{{- define "kvd.openToAllNamespaces" -}}
{{- if and (include "kvd.tlsSecret" .) (or .Values.auth.enabled .Values.tls.client.requireCertificates) }}true{{ end -}}
{{- end -}}

{{- define "kvd.scheme" -}}
{{- if include "kvd.tlsSecret" . }}https{{ else }}http{{ end -}}
{{- end -}}

{{/* A list of the Secrets that the members fill, by the suffixes of their names. */}}
{{- define "kvd.generatedSecrets" -}}
{{- if not .Values.peer.secretName }}
- -peer
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.secretName) }}
- -root
{{- end }}
{{- end -}}

{{/* The flags of kvd for the peer secret, TLS and users. */}}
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
{{- end }}
{{- if .Values.tls.client.requireCertificates }}
trusted-ca-file: /run/kvd/tls/ca.crt
client-cert-auth: true
{{- end }}
{{- if .Values.auth.enabled }}
auth-root-password-file: /run/kvd/root/password
{{- if not .Values.auth.secretName }}
auth-secret-name: {{ $name }}-root
{{- end }}
{{- end }}
{{- with .Values.auth.serviceAccountAudience }}
auth-kubernetes: {{ quote . }}
{{- end }}
{{- end -}}

{{/* The environment that lets kvctl connect as root, in the members' pods and in `helm test`. */}}
{{- define "kvd.kvctlEnv" -}}
{{- if include "kvd.tlsSecret" . }}
- {name: KVCTL_CACERT, value: /run/kvd/tls/ca.crt}
{{- end }}
{{- if .Values.tls.client.requireCertificates }}
- {name: KVCTL_CERT, value: /run/kvd/tls/tls.crt}
- {name: KVCTL_KEY, value: /run/kvd/tls/tls.key}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: KVCTL_USER, value: root}
- {name: KVCTL_PASSWORD_FILE, value: /run/kvd/root/password}
{{- if not (include "kvd.tlsSecret" .) }}
{{- /* `kvctl status` and `helm test` log in at every member, and no member has TLS. */}}
- {name: KVCTL_INSECURE_CREDENTIALS, value: "true"}
{{- end }}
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
{{- else if .Values.auth.enabled }}
{{- /* kvd writes root's password here. It must not reach a disk. */}}
- name: root
  emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- end }}
{{- end -}}

{{- define "kvd.testSecretVolumes" -}}
{{- with include "kvd.tlsSecret" . }}
{{- $pair := ternary (list "tls.crt" "tls.key") list $.Values.tls.client.requireCertificates }}
{{- include "kvd.secretVolume" (concat (list "tls" . "ca.crt") $pair) }}
{{- end }}
{{- if .Values.auth.enabled }}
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
