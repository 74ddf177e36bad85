{{- define "kvd.probe" -}}
{{- toYaml (mergeOverwrite (dict "httpGet" (dict "path" .path "port" "admin")) .numbers (deepCopy .over)) -}}
{{- end -}}

{{/* The pod template. It must not depend on replicaCount, or scaling would restart all pods. */}}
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
  terminationGracePeriodSeconds: {{ $v.terminationGracePeriodSeconds }}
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
  {{- $apart := dict }}
  {{- if not $v.topologySpreadConstraints }}
  {{- $others := dict "matchLabels" (include "kvd.selector" . | fromYaml) }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $others }}
  {{- if eq $v.spread.mode "hard" }}
  {{- $_ := set $apart "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
  {{- else }}
  {{- /* The scheduler ignores both constraints below on a node without a zone. */}}
  {{- $_ := set $apart "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term))) }}
  {{- end }}
  {{- end }}
  {{- with merge (deepCopy $v.affinity) $apart }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
    {{- if $v.topologySpreadConstraints }}
    {{- toYaml $v.topologySpreadConstraints | nindent 4 }}
    {{- else }}
    - maxSkew: 1
      topologyKey: {{ $v.spread.zoneKey }}
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "kvd.selector" . | nindent 10 }}
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "kvd.selector" . | nindent 10 }}
    {{- end }}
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
        {{- if or $v.bootstrap.token $v.bootstrap.tokenSecret.name }}
        - name: KVD_INITIAL_CLUSTER_TOKEN
          valueFrom:
            secretKeyRef:
              name: {{ $v.bootstrap.tokenSecret.name | default (printf "%s-bootstrap" $name) | toYaml }}
              key: {{ ternary $v.bootstrap.tokenSecret.key "token" (ne $v.bootstrap.tokenSecret.name "") }}
        {{- end }}
        {{- if include "kvd.tls" . }}
        - {name: KVCTL_ENDPOINTS, value: "https://localhost:2379"}
        - {name: KVCTL_CACERT, value: {{ if $v.tls.client.generate }}/var/lib/kvd/data/client.pem{{ else }}/run/kvd/tls/ca.crt{{ end }}}
        {{- else if $v.auth.enabled }}
        {{- /* With --cluster, kvctl logs in at every member, and no member has TLS. */}}
        - {name: KVCTL_INSECURE_CREDENTIALS, value: "true"}
        {{- end }}
        {{- if and $v.restore.enabled $v.restore.source.upload }}
        - {name: KVD_DATA_DIR, value: {{ get (include "kvd.config" . | fromYaml) "data-dir" | quote }}}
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
      startupProbe:
        {{- /* Half an hour. A restore gets a day, because a restart would begin it again. */}}
        {{- include "kvd.probe" (dict "path" "/startupz" "over" $v.probes.startup "numbers" (dict "periodSeconds" 5 "timeoutSeconds" 3 "failureThreshold" (ternary 17280 360 $v.restore.enabled))) | nindent 8 }}
      livenessProbe:
        {{- include "kvd.probe" (dict "path" "/livez" "over" $v.probes.liveness "numbers" (dict "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 6)) | nindent 8 }}
      readinessProbe:
        {{- include "kvd.probe" (dict "path" "/readyz" "over" $v.probes.readiness "numbers" (dict "periodSeconds" 5 "timeoutSeconds" 3 "failureThreshold" 3)) | nindent 8 }}
      resources:
        {{- toYaml $v.resources | nindent 8 }}
      securityContext:
        {{- toYaml $v.containerSecurityContext | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kvd}
        - {name: config, mountPath: /etc/kvd, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- if and $v.restore.enabled $v.restore.source.pvc.claim }}
        - {name: restore, mountPath: /restore, readOnly: true}
        {{- end }}
        {{- if include "kvd.usesApiServer" . }}
        - {name: apiserver, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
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
          {{- if ne $v.membership.desiredReplicas.source "apiserver" }}
          - configMap:
              name: {{ $name }}-topology
              items: [{key: replicas, path: topology/replicas}]
          {{- end }}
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
    {{- if include "kvd.usesApiServer" . }}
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
    {{- end }}
    {{- include "kvd.memberSecretVolumes" . | nindent 4 }}
    {{- with $v.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{/* Kubernetes cannot change these templates, so they have none of the chart's own labels. */}}
{{- define "kvd.claimTemplates" -}}
{{- if .Values.persistence.enabled -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: data
    {{- with .Values.persistence.labels }}
    labels:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with .Values.persistence.annotations }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes:
      {{- toYaml .Values.persistence.accessModes | nindent 6 }}
    {{- with default .Values.persistence.storageClass .Values.global.storageClass }}
    storageClassName: {{ ternary "" . (eq . "-") | toYaml }}
    {{- end }}
    resources:
      requests:
        storage: {{ .Values.persistence.size }}
{{- end -}}
{{- end -}}
