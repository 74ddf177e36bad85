# `helm test` writes a key, reads it from every member, and watches it. It does not check the number
# of members, because `kubectl scale` may have changed it.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "kvd.fullname" . }}-test
  namespace: {{ include "kvd.namespace" . }}
  labels:
    {{- include "kvd.testLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- with concat .Values.global.imagePullSecrets .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "kvd.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: ["/usr/bin/kvctl"]
      args:
        - --endpoints={{ include "kvd.fullname" . }}.{{ include "kvd.namespace" . }}.svc:{{ .Values.service.port }}
        - check
        - cluster
      securityContext:
        {{- toYaml .Values.containerSecurityContext | nindent 8 }}
  {{- with include "kvd.testSecretVolumes" . }}
      env:
        {{- include "kvd.kvctlEnv" $ | trim | nindent 8 }}
      volumeMounts:
        {{- include "kvd.secretMounts" . | trim | nindent 8 }}
  volumes:
    {{- trim . | nindent 4 }}
  {{- end }}
