# Generated from values.yaml, which templates cannot read. See templates/_defaults.tpl.
replicaCount: 3
image:
  registry: ''
  repository: kvd
  tag: ''
  digest: ''
  pullPolicy: IfNotPresent
  pullSecrets: []
persistence:
  enabled: true
  size: 10Gi
  storageClass: ''
  accessModes: [ReadWriteOnce]
  labels: {}
  annotations: {}
  retentionPolicy: {whenDeleted: Retain}
config: {}
service:
  type: ClusterIP
  port: 2379
  nodePort: 0
  loadBalancerSourceRanges: []
  loadBalancerClass: ''
  externalTrafficPolicy: ''
  allowUnauthenticated: false
  annotations: {}
  ipFamilyPolicy: ''
  ipFamilies: []
  trafficDistribution: ''
metrics:
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
  selector: ''
  prometheusRule:
    enabled: false
    labels: {}
    alertLabels: {}
    runbookUrl: docs/operate/troubleshooting.md
    disabled: []
  dashboard:
    enabled: false
    annotations: {}
tls:
  client:
    generate: false
    secretName: ''
    issuerRef: {}
    extraDnsNames: []
    allowPlaintext: false
    requireCertificates: false
auth:
  users: {}
  usersSecretName: ''
  secretName: ''
  serviceAccountAudience: ''
quotas: {}
peer: {secretName: ''}
networkPolicy:
  enabled: true
  allowClientsFrom: []
  allowMetricsFrom: []
serviceAccount:
  create: true
  name: ''
  annotations: {}
rbac: {create: true}
backup: {url: '', secretName: '', allowUnencrypted: false, privateCa: false, retention: 7d, interval: 10s}
restore:
  enabled: false
  source:
    pvc: {claim: '', file: ''}
    upload: false
    url: ''
    clusterId: ''
    time: ''
    revision: 0
recovery:
  forceNewCluster: {pod: '', cluster: ''}
spread: {mode: soft, zoneKey: topology.kubernetes.io/zone}
topologySpreadConstraints: []
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ''
updateStrategy: {partition: 0}
minReadySeconds: 10
probes:
  startup: {}
  liveness: {}
  readiness: {}
nameOverride: ''
fullnameOverride: ''
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
sidecars: []
initContainers: []
podTemplate:
  merge: {}
extraObjects: []
global:
  imageRegistry: ''
  imagePullSecrets: []
  storageClass: ''
