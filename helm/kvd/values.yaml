# Below, <name> stands for the base name of the objects that the chart creates: kvd for a release named kvd.
# An empty value keeps its default. Only in `resources`, the security contexts and the dashboard's labels does it remove the default.

## Common settings

# -- Number of members. Use an odd number; 0 stops all members and keeps their data.
replicaCount: 3

image:
  # -- Registry host, such as `registry.example`. Leave it empty if the repository includes the host.
  registry: ""
  # -- Image name.
  repository: kvd
  # -- Image tag. Defaults to the chart's appVersion.
  tag: ""
  # -- Image digest (`sha256:…`), which overrides the tag.
  digest: ""
  # -- `Always`, `IfNotPresent` or `Never`.
  pullPolicy: IfNotPresent
  # -- Secrets for a private registry, as `[my-registry]` or `[{name: my-registry}]`.
  pullSecrets: []

persistence:
  # -- Give each member a PersistentVolume. If false, each member stores its data in an emptyDir, and the data
  # is lost when the pod is deleted.
  enabled: true
  # -- Size of each volume. kvd uses up to 40% of it for data and keeps the rest for compaction and snapshots.
  size: 10Gi
  # -- StorageClass for the volumes; choose one with fast fsync. Leave it empty to use the default class, or
  # set it to `-` to bind only to existing volumes that have no class.
  storageClass: ""
  # -- `ReadWriteOnce` or `ReadWriteOncePod`.
  accessModes: [ReadWriteOnce]
  # -- Labels for the PersistentVolumeClaims.
  labels: {}
  # -- Annotations for the PersistentVolumeClaims.
  annotations: {}
  # -- Whether to `Retain` or `Delete` the volumes when the StatefulSet is deleted. Scaling down always keeps them.
  retentionPolicy: {whenDeleted: Retain}

resources:
  # -- Resource requests for each member. None may exceed its limit.
  requests: {cpu: 250m, memory: 512Mi}
  # -- Resource limits for each member. kvd sizes its caches to fit the memory limit. Avoid a CPU limit,
  # because a throttled member misses heartbeats and causes elections.
  limits: {memory: 1Gi}

# -- Any kvd flags that the chart doesn't manage itself, without the leading `--`; see docs/reference/flags.md.
# For example: `quota-backend-bytes: 4Gi`, `election-timeout: 2500` or `log-format: json`. Changing `log-level` or
# `quota-backend-bytes` doesn't restart the pods. The chart's own defaults are `auto-compaction-retention: 1h`,
# `busy-poll: false`, `shutdown-delay: 5s`, `shutdown-drain-timeout: 15s` and `shutdown-guard-max-wait: 120s`.
config: {}

# -- The Service that clients connect to, named <name>.
service:
  # -- `ClusterIP`, `NodePort` or `LoadBalancer`. The last two require `auth.enabled=true` or client
  # certificates, unless you set `service.allowUnauthenticated`.
  type: ClusterIP
  # -- Client port.
  port: 2379
  # -- Node port. If 0, Kubernetes picks one.
  nodePort: 0
  # -- Networks that may reach the load balancer, such as `[192.0.2.0/24]`. If empty, all networks are
  # allowed.
  loadBalancerSourceRanges: []
  # -- Load balancer implementation.
  loadBalancerClass: ""
  # -- Set to `Local` to preserve the source addresses of external clients.
  externalTrafficPolicy: ""
  # -- Allow a NodePort or LoadBalancer without authentication. Anyone who reaches it can then read and change
  # every key.
  allowUnauthenticated: false
  # -- Annotations for the Service, for example to configure a cloud load balancer.
  annotations: {}
  # -- `SingleStack`, `PreferDualStack` or `RequireDualStack`, for all Services.
  ipFamilyPolicy: ""
  # -- `IPv4`, `IPv6` or both, for all Services.
  ipFamilies: []
  # -- Set to `PreferClose` to send clients to a member in their own zone.
  trafficDistribution: ""

metrics:
  # -- Have the Prometheus operator scrape the members. Enable either this or podMonitor.
  serviceMonitor: {enabled: false, interval: 30s, labels: {}}
  # -- Use a PodMonitor instead of a ServiceMonitor.
  podMonitor: {enabled: false, interval: 30s, labels: {}}
  # -- If Prometheus discovers the pods some other way, set this to the PromQL label matchers that select this
  # release's members, such as `job="pods", namespace="shop", app="kvd"`. The alerts and the dashboard use
  # these matchers.
  selector: ""
  # -- Alerting rules for the Prometheus operator; see docs/operate/troubleshooting.md.
  prometheusRule:
    # -- Create the PrometheusRule.
    enabled: false
    # -- Labels for the PrometheusRule, if your Prometheus selects rules by label.
    labels: {}
    # -- Labels to add to each alert, such as `team: storage`.
    alertLabels: {}
    # -- URL of your copy of docs/operate/troubleshooting.md. Each alert links to its entry on that page.
    runbookUrl: docs/operate/troubleshooting.md
    # -- Alerts to leave out, such as `KvdSlowPeer`.
    disabled: []
  # -- A ConfigMap with a Grafana dashboard, which Grafana's sidecar finds by its labels.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}

## Security

tls:
  # -- To enable TLS on the client port, set one of `generate`, `secretName` or `issuerRef`. Renewed
  # certificates are picked up without a restart. The admin port (probes and metrics) has neither TLS nor
  # authentication.
  client:
    # -- Have the members create a CA and use it to issue and renew their own certificates. Configure clients to
    # trust ca.crt from the ConfigMap <name>-auto-ca.
    generate: false
    # -- Your own Secret with tls.crt, tls.key and ca.crt. The certificate must be valid for
    # <name>.<namespace>.svc, *.<name>-peer.<namespace>.svc and localhost.
    secretName: ""
    # -- A cert-manager issuer that provides ca.crt, such as `{name: my-ca, kind: ClusterIssuer}`. The certificate
    # is stored in the Secret <name>-tls.
    issuerRef: {}
    # -- Additional DNS names, such as a load balancer's host name, to include in a certificate created
    # through `generate` or `issuerRef`. With `generate`, you can also list IP addresses.
    extraDnsNames: []
    # -- Also accept plaintext on the same port while you move clients to TLS.
    allowPlaintext: false
    # -- Require a client certificate signed by ca.crt (mutual TLS). With authentication, the certificate's
    # common name is used as the user name. Inside the pods, kvctl uses the server certificate as its client
    # certificate, so the server certificate must also be valid for client authentication.
    requireCertificates: false

auth:
  # -- Whether clients must authenticate. If unset, a new, empty cluster requires authentication, and an existing
  # or restored one stays as it is. `true` enables authentication on any cluster. `false` creates a cluster without
  # it, but doesn't turn it off. Unless this is false, kvctl in the pods logs in as root, so anyone who can
  # `kubectl exec` into a pod has root access to kvd.
  enabled: null
  # -- Users and the key prefixes they can access, such as `shop: {passwordKey: shop, readwrite: [/shop/],
  # read: [/config/]}`. Give each user exactly one of `passwordKey`, `serviceAccount` or `certificate: true`.
  # `passwordKey` is a key in the Secret named by `usersSecretName`. `serviceAccount` is NAME or NAMESPACE/NAME,
  # and is rendered as a template. To grant a user the `root` or `kvd:observer` role, list it under `roles`.
  # Changes apply without a restart.
  users: {}
  # -- Name of your Secret that holds the passwords for `auth.users`. The name is rendered as a template.
  # Defaults to <name>-users.
  usersSecretName: ""
  # -- Name of your own Secret that holds the root password under the key `password`. By default, the members
  # generate a password and store it in the Secret <name>-root. To change the password, edit the Secret.
  secretName: ""
  # -- Let pods authenticate with a ServiceAccount token for this audience, such as `kvd`. Requires TLS.
  serviceAccountAudience: ""

# -- Per-prefix quotas, such as `/shop/: {bytes: 1Gi, keys: 100000, writes-per-second: 500}`. Prefixes must not
# overlap. Changes apply without a restart.
quotas: {}

peer:
  # -- Members always encrypt and authenticate their connections with a shared key, which they generate and store
  # in the Secret <name>-peer. To use your own key, set this to the name of a Secret that has the output of
  # `kvctl peer-key` in its `keys` entry. If the cluster is already running, that entry must include the key
  # currently in use.
  secretName: ""

networkPolicy:
  # -- Create NetworkPolicies that allow only members to reach the peer port. By default, the client port is
  # reachable only from the release's namespace, but it opens to all sources once the values require both TLS and
  # authentication (`auth.enabled=true` or client certificates). The admin port is open to all sources by default.
  enabled: true
  # -- NetworkPolicyPeers that may reach the client port, such as `{namespaceSelector: {}}`. If set, this list
  # replaces the default rule for that port.
  allowClientsFrom: []
  # -- NetworkPolicyPeers that may reach the admin port.
  allowMetricsFrom: []

# -- The pods' ServiceAccount. To use an existing one, set `create: false` and put its name in `name`.
serviceAccount: {create: true, name: "", annotations: {}}

# -- Create the Role and RoleBinding that the members need. Before you turn this off, grant their ServiceAccount
# the rules in templates/role.yaml yourself.
rbac: {create: true}

# -- The pods' `securityContext`. For OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# -- The kvd container's `securityContext`.
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

## Backup and recovery

# -- Continuous backup; see docs/operate/kubernetes-recovery.md#enable-backups.
backup:
  # -- Where to store the backup: `s3://bucket/prefix[?endpoint=URL&region=R]` or `file:///path`. A path must be
  # on a volume that all pods share, mounted with `extraVolumeMounts`.
  url: ""
  # -- A Secret with the output of `kvctl backup key` in its `keys` entry and, optionally, an AWS credentials
  # file in its `credentials` entry. Changes to the Secret apply without a restart.
  secretName: ""
  # -- Allow a backup without `backup.secretName`. It isn't encrypted, so anyone who can read it gets all data and
  # root access.
  allowUnencrypted: false
  # -- Verify the S3 server's certificate against `ca.crt` in the Secret named by `backup.secretName`.
  privateCa: false
  # -- How far back you can restore.
  retention: 7d
  # -- How often new writes are uploaded.
  interval: 10s

# -- Bootstrap the cluster from a kvd or etcd backup if all volumes are empty. Existing data is never overwritten.
restore:
  # -- Enable restoring from a backup. You must also set exactly one source: `pvc`, `upload` or `url`.
  enabled: false
  source:
    # -- A PersistentVolumeClaim and the path of the backup file on that volume. Every pod mounts the volume
    # read-only.
    pvc: {claim: "", file: ""}
    # -- Have the cluster wait for you to upload the backup file with `kubectl exec -i POD -- kvctl snapshot
    # restore - < FILE`.
    upload: false
    # -- The URL of a continuous backup. The key and credentials come from backup.secretName.
    url: ""
    # -- ID of the cluster to restore, as printed by `kvctl backup list`, if the URL holds backups of several
    # clusters. On the Helm command line, set it with --set-string so that it isn't parsed as a number.
    clusterId: ""
    # -- When restoring from `url`, restore the data as of this time (such as `2026-05-04T12:30:00Z`) instead
    # of the latest state.
    time: ""
    # -- When restoring from `url`, restore the data as of this revision instead of the latest state.
    revision: 0
  # -- Number added to the backup's revision, so that clients of the lost cluster detect the restore and
  # reload their data. If unset or 1000000000, kvd picks a number that keeps two restores from handing out the
  # same revisions. With `restore.source.upload`, pass --bump-revision to kvctl instead.
  bumpRevision: null

# -- Rebuild the cluster from a surviving pod after a permanent loss of quorum. Set `pod` to that pod's name and
# `cluster` to the old cluster's ID. `kvctl recover plan` prints both. The setting takes effect only once, the
# next time you restart that pod.
recovery: {forceNewCluster: {pod: "", cluster: ""}}

## Scheduling and updates

# -- With mode `soft`, the scheduler prefers to put members on different nodes, but doesn't guarantee it. With
# `hard`, they never share a node, and a pod that can't get a node of its own stays Pending. Spreading across
# zones is always soft (best effort).
spread: {mode: soft, zoneKey: topology.kubernetes.io/zone}

# -- The pods' `topologySpreadConstraints`. They replace the soft rules of `spread`, but mode `hard` still applies.
topologySpreadConstraints: []

# -- The pods' `affinity`. `spread` adds its own rule to any `podAntiAffinity` rules that you set here.
affinity: {}

# -- The pods' `nodeSelector`.
nodeSelector: {}

# -- The pods' `tolerations`.
tolerations: []

# -- The pods' `priorityClassName`.
priorityClassName: ""

# -- Update only the pods whose ordinal is at least `partition`, to try a change on some members first.
updateStrategy: {partition: 0}

# -- How long a restarted pod must be ready before a rolling update moves on to the next pod.
minReadySeconds: 10

# -- Overrides for probe timings and thresholds, such as `liveness: {failureThreshold: 12}`.
probes: {startup: {}, liveness: {}, readiness: {}}

## Names, labels and extensions

# -- Replaces the chart name in object names and labels.
nameOverride: ""

# -- Replaces <name>, which is otherwise derived from the release and chart names.
fullnameOverride: ""

# -- The Kubernetes cluster's DNS domain, used in certificates and allowed WebSocket origins.
clusterDomain: cluster.local

# -- Labels for all objects.
commonLabels: {}

# -- Annotations for all objects.
commonAnnotations: {}

# -- Additional pod labels.
podLabels: {}

# -- Additional pod annotations.
podAnnotations: {}

# -- Additional environment variables for the kvd container.
extraEnv: []

# -- Additional pod volumes.
extraVolumes: []

# -- Additional volume mounts for the kvd container.
extraVolumeMounts: []

# -- Additional containers.
sidecars: []

# -- Init containers.
initContainers: []

# -- Any other pod template fields, such as `merge: {spec: {runtimeClassName: gvisor}}`. A list that you set
# here replaces the chart's list instead of being merged with it.
podTemplate: {merge: {}}

# -- Additional Kubernetes objects. Strings are rendered as templates. If the pods mount a Secret from this
# list, keep it in the list until all pods have been updated to stop using it.
extraObjects: []

# -- Values shared with a parent chart.
global:
  # -- Overrides image.registry.
  imageRegistry: ""
  # -- Added to image.pullSecrets.
  imagePullSecrets: []
  # -- Overrides persistence.storageClass.
  storageClass: ""
