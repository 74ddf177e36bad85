{{/* The Secret with the backup encryption key. Empty if there is none, or if no backup or restore needs it. */}}
{{- define "kvd.backupSecret" -}}
{{- if or .Values.backup.url (and .Values.restore.enabled .Values.restore.source.url) -}}
{{- .Values.backup.secretName -}}
{{- end -}}
{{- end -}}

{{/*
The revision jump that the user has chosen, if any. 1000000000 doesn't count: it was the default of chart 0.4.0, so
`helm upgrade --reuse-values` keeps passing it, and a fixed jump makes two restores hand out the same revisions.
*/}}
{{- define "kvd.bumpRevision" -}}
{{- $bump := .Values.restore.bumpRevision -}}
{{- if and (not (kindIs "invalid" $bump)) (ne (int64 $bump) 1000000000) }}{{ int64 $bump }}{{ end -}}
{{- end -}}

{{/* kvd's flags for the continuous backup and for a restore. */}}
{{- define "kvd.backupConfig" -}}
{{- if .Values.backup.url }}
backup-url: {{ quote .Values.backup.url }}
backup-interval: {{ .Values.backup.interval }}
backup-retention: {{ .Values.backup.retention }}
{{- end }}
{{- if include "kvd.backupSecret" . }}
backup-key-file: /run/kvd/backup/keys
{{- else if .Values.backup.url }}
backup-key-file: none
{{- end }}
{{- if and .Values.restore.enabled .Values.restore.source.upload }}
restore-from: "-"
{{- else if .Values.restore.enabled }}
restore-from: {{ .Values.restore.source.url | default (print "/restore/" .Values.restore.source.pvc.file) | quote }}
{{- with include "kvd.bumpRevision" . }}
restore-bump-revision: {{ . }}
{{- end }}
{{- with .Values.restore.source.clusterId }}
restore-cluster-id: {{ quote . }}
{{- end }}
{{- with .Values.restore.source.time }}
restore-to-time: {{ quote . }}
{{- end }}
{{- with int64 .Values.restore.source.revision }}
restore-to-revision: {{ quote . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The environment for S3, and the defaults of `kvctl backup` in the members' pods. */}}
{{- define "kvd.backupEnv" -}}
{{- with .Values.backup.url }}
- {name: KVD_BACKUP_URL, value: {{ replace "$" "$$" . | quote }}}
{{- end }}
{{- if include "kvd.backupSecret" . }}
- {name: KVD_BACKUP_KEY_FILE, value: /run/kvd/backup/keys}
- {name: AWS_SHARED_CREDENTIALS_FILE, value: /run/kvd/backup/credentials}
{{- if .Values.backup.privateCa }}
- {name: AWS_CA_BUNDLE, value: /run/kvd/backup/ca.crt}
{{- end }}
{{- end }}
{{- end -}}
