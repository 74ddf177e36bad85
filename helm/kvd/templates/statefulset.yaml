{{- include "kvd.restoreDefaults" . -}}
{{- include "kvd.validate" . -}}
{{- $_ := include "kvd.validateUpgrade" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "kvd.fullname" . }}-peer
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ .Values.updateStrategy.partition }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.retentionPolicy.whenDeleted }}
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
  template:
    {{- mergeOverwrite (include "kvd.podTemplate" . | fromYaml) (deepCopy .Values.podTemplate.merge) | toYaml | nindent 4 }}
  {{- with include "kvd.claimTemplates" . }}
  volumeClaimTemplates:
    {{- . | nindent 4 }}
  {{- end }}

{{- /* The pod template. It must not depend on replicaCount, or scaling would restart all pods. */}}
{{- define "kvd.podTemplate" -}}
{{- $v := .Values -}}
{{- $name := include "kvd.fullname" . -}}
metadata:
  labels:
    {{- include "kvd.selector" . | nindent 4 }}
    kvd/secured: {{ include "kvd.openToAllNamespaces" . | default "false" | quote }}
    {{- with merge (deepCopy $v.podLabels) $v.commonLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    {{- /* In a ConfigMap, new settings would also reach old pods, which lack the mounts for them. */}}
    kvd/settings: |
      {{- include "kvd.config" . | nindent 6 }}
    {{- /* Never list the data volume, which is an emptyDir too if persistence is off. */}}
    {{- $scratch := list "tmp" }}
    {{- range include "kvd.memberSecretVolumes" . | fromYamlArray }}
    {{- if hasKey . "emptyDir" }}{{ $scratch = append $scratch .name }}{{ end }}
    {{- end }}
    {{- $autoscaler := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" (join "," $scratch) }}
    {{- merge (deepCopy $v.podAnnotations) $autoscaler | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ include "kvd.serviceAccount" . | toYaml }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ include "kvd.gracePeriod" . }}
  securityContext:
    {{- toYaml $v.podSecurityContext | nindent 4 }}
  {{- with include "kvd.imagePullSecrets" . }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with $v.priorityClassName }}
  priorityClassName: {{ toYaml . }}
  {{- end }}
  {{- with $v.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $v.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- include "kvd.spread" . | nindent 2 }}
  {{- with $v.initContainers }}
  initContainers:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: kvd
      image: {{ include "kvd.image" . }}
      imagePullPolicy: {{ $v.image.pullPolicy }}
      args: ["--config-file=/etc/kvd/kvd.yaml", "--runtime-config-file=/etc/kvd/runtime/kvd.yaml"]
      env:
        - name: KVD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: KVD_KUBERNETES_NODE
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - {name: KVD_HELM_CHART, value: {{ include "kvd.chartReference" . | quote }}}
        {{- if include "kvd.tls" . }}
        - {name: KVCTL_ENDPOINTS, value: "https://localhost:2379"}
        - {name: KVCTL_CACERT, value: {{ if $v.tls.client.generate }}/var/lib/kvd/data/client.pem{{ else }}/run/kvd/tls/ca.crt{{ end }}}
        {{- else if include "kvd.hasRootPassword" . }}
        {{- /* With --cluster, kvctl logs in at every member, and no member has TLS. */}}
        - {name: KVCTL_INSECURE_CREDENTIALS, value: "true"}
        {{- end }}
        {{- if and $v.restore.enabled $v.restore.source.upload }}
        - {name: KVD_DATA_DIR, value: /var/lib/kvd/data}
        {{- end }}
        {{- include "kvd.kvctlEnv" . | nindent 8 }}
        {{- include "kvd.backupEnv" . | nindent 8 }}
        {{- with $v.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: admin, containerPort: 2381}
      {{- /* Startup may take 30 minutes. A restore gets a day, because a restart would begin it again. */}}
      startupProbe:
        httpGet: {path: /startupz, port: admin}
        {{- mergeOverwrite (dict "periodSeconds" 5 "timeoutSeconds" 3 "failureThreshold" (ternary 17280 360 $v.restore.enabled)) $v.probes.startup | toYaml | nindent 8 }}
      livenessProbe:
        httpGet: {path: /livez, port: admin}
        {{- mergeOverwrite (dict "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 6) $v.probes.liveness | toYaml | nindent 8 }}
      {{- /* A partitioned pod must leave the Service before it asks its clients to reconnect, after 6 s. */}}
      readinessProbe:
        httpGet: {path: /readyz, port: admin}
        {{- mergeOverwrite (dict "periodSeconds" 1 "timeoutSeconds" 3 "failureThreshold" 3) $v.probes.readiness | toYaml | nindent 8 }}
      resources:
        {{- toYaml $v.resources | nindent 8 }}
      {{- /* kvd sizes its caches at startup, so it would outgrow a limit that is lowered in place. */}}
      resizePolicy:
        - {resourceName: cpu, restartPolicy: NotRequired}
        - {resourceName: memory, restartPolicy: RestartContainer}
      securityContext:
        {{- toYaml $v.containerSecurityContext | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kvd}
        - {name: config, mountPath: /etc/kvd, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- if and $v.restore.enabled $v.restore.source.pvc.claim }}
        - {name: restore, mountPath: /restore, readOnly: true}
        {{- end }}
        - {name: apiserver, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- include "kvd.memberSecretVolumes" . | include "kvd.secretMounts" | nindent 8 }}
        {{- with $v.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with $v.sidecars }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - name: config
      projected:
        sources:
          - downwardAPI:
              items:
                - path: kvd.yaml
                  fieldRef: {apiVersion: v1, fieldPath: "metadata.annotations['kvd/settings']"}
          - configMap:
              name: {{ $name }}-users
              optional: true
              items: [{key: users.yaml, path: users.yaml}]
          - configMap:
              name: {{ $name }}-runtime
              items: [{key: kvd.yaml, path: runtime/kvd.yaml}]
    - name: tmp
      emptyDir: {}
    {{- if and $v.restore.enabled $v.restore.source.pvc.claim }}
    - name: restore
      persistentVolumeClaim: {claimName: {{ toYaml $v.restore.source.pvc.claim }}, readOnly: true}
    {{- end }}
    {{- if not $v.persistence.enabled }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- /* Not automounted, so that sidecars don't get the token. */}}
    - name: apiserver
      projected:
        sources:
          - serviceAccountToken: {path: token, expirationSeconds: 3600}
          - configMap:
              name: kube-root-ca.crt
              items: [{key: ca.crt, path: ca.crt}]
          - downwardAPI:
              items:
                - path: namespace
                  fieldRef: {fieldPath: metadata.namespace}
    {{- include "kvd.memberSecretVolumes" . | nindent 4 }}
    {{- with $v.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
