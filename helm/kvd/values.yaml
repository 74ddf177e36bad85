# Settings of the chart. Flags of kvd that have no setting here go into `config`.
# <name> stands for the name of the objects, which is kvd for a release named kvd.

## The ten that most installations set

# -- Number of members. `kubectl scale` can change it too, up and down. 0 stops all members and
# keeps their data.
replicaCount: 3

# -- The image of the members. Every node must have it or be able to pull it.
image:
  # -- The host of the registry, such as `registry.example`. Empty: the repository has the whole name.
  registry: ""
  # -- The name of the image.
  repository: kvd
  # -- Default: the chart's appVersion.
  tag: ""
  # -- `sha256:…`. Overrides the tag.
  digest: ""
  # -- `Always`, `IfNotPresent` or `Never`.
  pullPolicy: IfNotPresent
  # -- Secrets for a private registry, as `[my-registry]` or `[{name: my-registry}]`.
  pullSecrets: []

# -- The volume of each member. The data may take two fifths of its size.
persistence:
  # -- false: use an emptyDir. The data is lost when the pod is deleted or moves to another node.
  enabled: true
  # -- The size of each volume. To change it later, the error of `helm upgrade` prints the commands.
  size: 10Gi
  # -- Choose one with fast fsync. Empty uses the cluster's default, and `-` binds only to existing
  # volumes that have no class.
  storageClass: ""
  # -- `ReadWriteOnce` or `ReadWriteOncePod`.
  accessModes: [ReadWriteOnce]
  # -- Labels of the claims.
  labels: {}
  # -- Annotations of the claims.
  annotations: {}
  # -- What happens to the volumes when the StatefulSet is deleted: Retain or Delete. Scaling down
  # always keeps them.
  retentionPolicy: {whenDeleted: Retain}

resources:
  # -- What the scheduler reserves for each member.
  requests: {cpu: 250m, memory: 512Mi}
  # -- kvd sizes its caches by the memory limit. Do not set a CPU limit: throttled members miss
  # heartbeats, which causes elections.
  limits: {memory: 1Gi}

tls:
  # -- TLS on the client port. Set one of generate, secretName and issuerRef. A renewed certificate
  # is used without a restart. The admin port (probes and metrics) has no TLS and needs no login.
  client:
    # -- The members create a CA, and sign and renew their certificates themselves. Clients trust the
    # entry ca.crt of the ConfigMap <name>-auto-ca.
    generate: false
    # -- A Secret with the entries tls.crt, tls.key and ca.crt. The certificate must be valid for
    # <name>.<namespace>.svc, *.<name>-peer.<namespace>.svc and localhost.
    secretName: ""
    # -- An issuer of cert-manager, such as `{name: my-ca, kind: ClusterIssuer}`. It must provide
    # ca.crt. The certificate goes into the Secret <name>-tls.
    issuerRef: {}
    # -- Further names for the certificate from generate or issuerRef, such as that of a LoadBalancer.
    # With generate, an IP address works too.
    extraDnsNames: []
    # -- Also accepts clients without TLS on the same port, while you move them to TLS.
    allowPlaintext: false
    # -- Mutual TLS (mTLS): accepts only clients with a certificate from ca.crt. With auth.enabled, its
    # common name is a user. kvctl in the pods uses the server's certificate, which must then be valid
    # for clients too.
    requireCertificates: false

auth:
  # -- The members create the user root and make all clients log in. Setting this back to false does
  # not disable authentication. kvctl in the pods logs in as root, through KVCTL_USER and
  # KVCTL_PASSWORD_FILE. So everybody who may run `kubectl exec` there is root.
  enabled: false
  # -- Users by name, such as `shop: {passwordKey: shop, readwrite: [/shop/], read: [/config/]}`. Each has
  # one of `passwordKey` (an entry of usersSecretName), `serviceAccount` (NAME or NAMESPACE/NAME; may be a
  # template) and `certificate: true`. `roles` may list root and kvd:observer. Changes apply without a restart.
  users: {}
  # -- Your Secret with the passwords of these users; may be a template. Default: <name>-users.
  usersSecretName: ""
  # -- A Secret whose entry `password` is root's password. By default, the members create a password
  # and keep it in the Secret <name>-root. To change the password, change the Secret.
  secretName: ""
  # -- Lets pods log in with a ServiceAccount token for this audience, such as `kvd`. Needs TLS.
  serviceAccountAudience: ""

# -- Continuous backup; see docs/kubernetes-backups.md.
backup:
  # -- `s3://bucket/prefix`, optionally with `?endpoint=URL&region=R`. Or `file:///path` on a volume of
  # extraVolumeMounts that all pods share. Empty: no backup.
  url: ""
  # -- A Secret whose entry `keys` is the output of `kvctl backup key`. Its optional entry `credentials`
  # is a credentials file of AWS. Changes of the entries apply without a restart. Without the Secret,
  # the backup is not encrypted.
  secretName: ""
  # -- true: the certificate of the S3 server is checked with the entry `ca.crt` of that Secret.
  privateCa: false
  # -- How far back a restore can go.
  retention: 7d
  # -- How often new writes are uploaded.
  interval: 10s

# -- The Service <name> for clients.
service:
  # -- `ClusterIP`, `NodePort` or `LoadBalancer`. The last two need a login, or allowUnauthenticated.
  type: ClusterIP
  # -- The port that clients connect to.
  port: 2379
  # -- The port on each node. 0: Kubernetes chooses one.
  nodePort: 0
  # -- The networks that may reach the LoadBalancer, such as `[192.0.2.0/24]`. Empty: all.
  loadBalancerSourceRanges: []
  # -- Selects the implementation of the LoadBalancer.
  loadBalancerClass: ""
  # -- `Local` preserves the addresses of clients outside Kubernetes. Default: `Cluster`.
  externalTrafficPolicy: ""
  # -- Permits a NodePort or LoadBalancer although clients need no login. Everybody who reaches it can
  # then read and change every key.
  allowUnauthenticated: false
  # -- Annotations of the Service, for example for the cloud's load balancer.
  annotations: {}
  # -- `SingleStack`, `PreferDualStack` or `RequireDualStack`. Applies to all Services.
  ipFamilyPolicy: ""
  # -- `IPv4`, `IPv6` or both. Applies to all Services.
  ipFamilies: []
  # -- `PreferClose` sends clients to a member in their own zone.
  trafficDistribution: ""

# -- How pods are spread over hosts. soft: two pods share a host only if there is no other. hard:
# they never share one; a pod without a host of its own stays pending. For zones, soft always
# applies.
spread: {mode: soft, zoneKey: topology.kubernetes.io/zone}

metrics:
  # -- Tells the Prometheus operator to scrape the members. Enable either this or podMonitor.
  serviceMonitor: {enabled: false, interval: 30s, labels: {}}
  # -- The same with a PodMonitor.
  podMonitor: {enabled: false, interval: 30s, labels: {}}
  # -- If Prometheus finds the pods in another way: the PromQL matchers that select exactly the members
  # of this release, such as `job="pods", namespace="shop", app="kvd"`. Alerts and dashboard use them.
  selector: ""
  # -- The alerts of docs/alerts.md, for the Prometheus operator.
  prometheusRule:
    # -- Creates the PrometheusRule.
    enabled: false
    # -- Labels of the object. Your Prometheus may select its rules by them.
    labels: {}
    # -- Labels of each alert, such as `team: storage`.
    alertLabels: {}
    # -- The URL of your copy of docs/alerts.md. Each alert links to its section there.
    runbookUrl: docs/alerts.md
    # -- Names of alerts to leave out, such as `KvdSlowPeer`.
    disabled: []
  # -- A ConfigMap with a Grafana dashboard. Grafana's sidecar finds it by its labels.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}

## Data and limits

storage:
  # -- Maximum size of the data, in bytes or with a unit (`4Gi`). Above it, writes are refused until an
  # operator has deleted keys, compacted, and disarmed the NOSPACE alarm. By default the only limit is
  # 40% of the volume, which raises no alarm. Changes apply without a restart.
  quotaBackendBytes: ""

# -- How much history to keep. periodic: a duration; revision: a number of revisions. 0 keeps all.
compaction: {mode: periodic, retention: 1h}

# -- Quotas by prefix, such as `/shop/: {bytes: 1Gi, keys: 100000, writes-per-second: 500}`. Prefixes
# may not overlap. Changes apply without a restart.
quotas: {}

# -- debug, info, warn or error. Changes apply without a restart.
logLevel: info

# -- Further flags of kvd, by name and without dashes, such as `max-request-bytes: 3Mi`. See
# `kvd --help-all`. For logs, there are `log-format: json` and `audit-log: stdout`.
config: {}

## Restore and recovery

# -- Creates the cluster from a backup of kvd or etcd if all volumes are empty. Has no effect on an
# existing cluster.
restore:
  # -- Turns the restore on. Set one source with it.
  enabled: false
  source:
    # -- PersistentVolumeClaim that contains the backup, and the path of the file in it. Every pod
    # mounts it read-only.
    pvc: {claim: "", file: ""}
    # -- Instead: the pods wait until you send the backup to the first one, with
    # `kubectl exec -i POD -- kvctl snapshot restore - < FILE`. Give that command --bump-revision.
    upload: false
    # -- Instead: the URL of a continuous backup. Key and credentials come from backup.secretName.
    url: ""
    # -- With url: the cluster to restore, in hex digits (use --set-string). Required if the URL holds
    # several clusters. `kvctl backup list` prints them.
    clusterId: ""
    # -- With url: restore up to this time (`2026-05-04T12:30:00Z`). Default: the newest state.
    time: ""
    # -- With url, instead of time: restore up to this revision.
    revision: 0
  # -- How far revisions continue above those of the backup. Clients that watched the lost cluster
  # then read everything again.
  bumpRevision: 1000000000

# -- If the quorum is lost for good: the pod that continues alone, and the ID of the cluster to give
# up. `kvctl recover plan` prints both. Takes effect once, at the next start of the pod. Changes do
# not restart pods.
recovery: {forceNewCluster: {pod: "", cluster: ""}}

bootstrap:
  # -- What to do if all volumes are lost, but the ConfigMap <name>-cluster or the backup shows that
  # there was a cluster: `halt`, or `restore` the newest state under `backup.url`. By default, pods
  # with persistence halt. Pods without it restore if there is a `backup.url`, and otherwise start empty.
  onTotalLoss: ""
  # -- Keeps members of different releases from creating a cluster together by mistake. Not
  # confidential. Default: namespace/name.
  token: ""
  # -- An existing Secret that contains the token. Replaces `token`.
  tokenSecret: {name: "", key: token}

## Network and permissions

networkPolicy:
  # -- Only members can connect to the peer port. The client port is open to the release's
  # namespace. It is open to all if clients use TLS and must authenticate (auth.enabled or
  # tls.client.requireCertificates). The admin port is open to all. The lists below replace these
  # defaults.
  enabled: true
  # -- Who may connect to the client port: NetworkPolicyPeers, such as `{namespaceSelector: {}}`.
  allowClientsFrom: []
  # -- The same for the admin port.
  allowMetricsFrom: []

# -- The DNS domain of the Kubernetes cluster. The names in the certificate and the allowed
# WebSocket origins use it.
clusterDomain: cluster.local

peer:
  # -- Members always encrypt and authenticate their connections with a shared key. By default, they
  # create it and keep it in the Secret <name>-peer. To use your own, name a Secret whose entry `keys`
  # is the output of `kvctl peer-key`. For a running cluster, it must contain the current key.
  secretName: ""

# -- The ServiceAccount of the pods. With `create: false`, `name` is one that exists.
serviceAccount: {create: true, name: "", annotations: {}}

# -- Creates a Role that lets members read the StatefulSet, and read and patch <name>-cluster,
# <name>-peer, <name>-root and <name>-auto-ca. Without it, set peer.secretName.
rbac: {create: true}

# -- The `securityContext` of the pods.
podSecurityContext:
  # -- Refuses to start the container as root.
  runAsNonRoot: true
  # -- The user of the process.
  runAsUser: 65532
  # -- The group of the process.
  runAsGroup: 65532
  # -- The group that owns the volumes.
  fsGroup: 65532
  # -- Skips the change of ownership if the volume has the group already.
  fsGroupChangePolicy: OnRootMismatch
  # -- The filter of system calls.
  seccompProfile: {type: RuntimeDefault}

# -- The `securityContext` of kvd's container.
containerSecurityContext:
  # -- kvd needs no further privileges.
  allowPrivilegeEscalation: false
  # -- kvd writes only to its volumes.
  readOnlyRootFilesystem: true
  # -- kvd needs none.
  capabilities: {drop: [ALL]}

## Placement

# -- The `nodeSelector` of the pods.
nodeSelector: {}

# -- The `tolerations` of the pods.
tolerations: []

# -- The `affinity` of the pods.
affinity: {}

# -- Replaces the constraints that `spread` creates.
topologySpreadConstraints: []

# -- The `priorityClassName` of the pods.
priorityClassName: ""

## Updates and shutdown

# -- An update reaches only pods with this number or a higher one. Use it to try an update on some
# pods.
updateStrategy: {partition: 0}

# -- How long a restarted pod must be ready before an update restarts the next one.
minReadySeconds: 10

# -- Must be at least shutdown.quorumGuardMaxWait + delay + drainTimeout + 30 s.
terminationGracePeriodSeconds: 180

shutdown:
  # -- How long a stopping member still serves after it reports that it is not ready. Gives clients
  # time to switch to another member.
  delay: 5s
  # -- How long it may take to answer the requests in flight.
  drainTimeout: 15s
  # -- How long a stopping member waits until the others have a quorum without it. 0s: do not wait.
  quorumGuardMaxWait: 120s

# -- Times and thresholds of the probes, such as `readiness: {periodSeconds: 2}`.
probes: {startup: {}, liveness: {}, readiness: {}}

# -- The PodDisruptionBudget. It lets one pod be away at a time.
pdb: {unhealthyPodEvictionPolicy: IfHealthyBudget}

## Membership and Raft

# -- Permits an even number of voters. It tolerates no more failures than one voter less.
allowEvenReplicas: false

# -- The leader priority of each pod, from pod 0 on, such as `[2, 1, 0]`. The healthy voter with the
# highest one leads. Further pods have 1.
leaderPriorities: []

membership:
  # -- How members learn the wanted number of members.
  # apiserver: they read `replicas` of the StatefulSet from the API server.
  # file: from a ConfigMap that only helm changes. Needs no access to the API server.
  # none: new members join, and only `kvctl member remove` removes members.
  desiredReplicas: {source: apiserver}
  # -- Permits more members than maxVoters. The surplus members are standbys: they serve clients,
  # but do not vote.
  standbyLearners: false
  # -- How many members may have a vote. With standbyLearners, lowering it turns voters into standbys.
  maxVoters: 7

# -- In milliseconds. Increase both on slow networks. The election timeout must be at least five
# times the heartbeat interval.
raft: {heartbeatInterval: 100, electionTimeout: 1000}

# -- true: busy threads poll for the next request instead of sleeping. This lowers the latency, but a
# member may then use three whole cores. Raise resources.requests.cpu with it.
busyPoll: false

## Names and labels

# -- Replaces the chart's name in the names and labels of the objects.
nameOverride: ""

# -- The name of the objects, <name>. Default: from the names of release and chart.
fullnameOverride: ""

# -- The namespace of the objects. Default: that of the release. If it differs, the chart records it in a Secret in the release's namespace.
namespaceOverride: ""

# -- Labels of all objects.
commonLabels: {}

# -- Annotations of all objects.
commonAnnotations: {}

# -- Further labels of the pods.
podLabels: {}

# -- Further annotations of the pods.
podAnnotations: {}

# -- Shared with a parent chart.
global:
  # -- Overrides image.registry.
  imageRegistry: ""
  # -- Added to image.pullSecrets.
  imagePullSecrets: []
  # -- Overrides persistence.storageClass.
  storageClass: ""

## Additions

# -- Further environment variables of kvd's container.
extraEnv: []

# -- Further volumes of the pods.
extraVolumes: []

# -- Further mounts of kvd's container.
extraVolumeMounts: []

# -- Further containers of the pods.
sidecars: []

# -- Init containers of the pods.
initContainers: []

# -- Fields that are merged into the pod template and override it.
podTemplate: {merge: {}}

# -- Additional Kubernetes objects. Strings are rendered as templates.
extraObjects: []
