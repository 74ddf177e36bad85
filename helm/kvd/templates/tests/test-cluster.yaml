{{- include "kvd.restoreDefaults" . -}}
{{- define "kvd.testSpec" -}}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- with include "kvd.imagePullSecrets" . }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "kvd.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: ["/usr/bin/kvctl"]
      args:
        - --endpoints={{ include "kvd.fullname" . }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
        - check
        - cluster
      # A ResourceQuota rejects a pod that omits any of these.
      resources:
        requests: {cpu: 250m, memory: 128Mi}
        limits: {cpu: 250m, memory: 128Mi}
      securityContext:
        {{- toYaml .Values.containerSecurityContext | nindent 8 }}
  {{- with include "kvd.testSecretVolumes" . }}
      env:
        {{- if include "kvd.tls" $ }}
        - {name: KVCTL_CACERT, value: /run/kvd/tls/ca.crt}
        {{- end }}
        {{- with include "kvd.kvctlEnv" $ }}{{ trim . | nindent 8 }}{{ end }}
      volumeMounts:
        {{- include "kvd.secretMounts" . | trim | nindent 8 }}
  volumes:
    {{- trim . | nindent 4 }}
  {{- end }}
{{- end -}}

# `helm test` runs `kvctl check cluster`. It does not check the number of members, because
# `kubectl scale` may have changed it.
apiVersion: v1
kind: Pod
metadata:
  # `helm template | kubectl apply` creates this pod too, and cannot change it. So each spec has its own name.
  name: {{ include "kvd.fullname" . }}-test-{{ include "kvd.testSpec" . | sha256sum | trunc 6 }}
  namespace: {{ toYaml .Release.Namespace }}
  labels:
    {{- include "kvd.testLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{ include "kvd.testSpec" . }}
