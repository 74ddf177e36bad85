# <name> below stands for the name of the chart's objects, which is kvd for a release named kvd.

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
  # -- Give each member a PersistentVolume. Otherwise its data is in an emptyDir, and is lost with the pod.
  enabled: true
  # -- Size of each volume. kvd uses up to 40% of it for data and keeps the rest for compaction and snapshots.
  size: 10Gi
  # -- Choose a StorageClass with fast fsync. Empty uses the default class, and `-` binds only to existing
  # volumes without a class.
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
  # -- Resource requests for each member.
  requests: {cpu: 250m, memory: 512Mi}
  # -- kvd sizes its caches to fit the memory limit. Avoid a CPU limit, because a throttled member misses
  # heartbeats and causes elections.
  limits: {memory: 1Gi}

# -- Any other kvd flag, without its dashes; see docs/reference/flags.md. For example: `quota-backend-bytes: 4Gi`,
# `election-timeout: 2500` or `log-format: json`. Changing `log-level` or `quota-backend-bytes` doesn't restart
# the pods. The chart's own defaults are `auto-compaction-retention: 1h`, `busy-poll: false`, `shutdown-delay: 5s`,
# `shutdown-drain-timeout: 15s` and `shutdown-guard-max-wait: 120s`.
config: {}

# -- The Service <name>, which clients connect to.
service:
  # -- `ClusterIP`, `NodePort` or `LoadBalancer`. The last two require authentication or allowUnauthenticated.
  type: ClusterIP
  # -- Client port.
  port: 2379
  # -- Node port. With 0, Kubernetes picks one.
  nodePort: 0
  # -- Networks that may reach the load balancer, such as `[192.0.2.0/24]`. Empty allows all.
  loadBalancerSourceRanges: []
  # -- Load balancer implementation.
  loadBalancerClass: ""
  # -- Set to `Local` to preserve the source addresses of external clients.
  externalTrafficPolicy: ""
  # -- Allow a NodePort or LoadBalancer without authentication. Anyone who reaches it can then read and change
  # every key.
  allowUnauthenticated: false
  # -- Annotations for the Service, such as those of a cloud load balancer.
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
  # -- Use a PodMonitor instead.
  podMonitor: {enabled: false, interval: 30s, labels: {}}
  # -- If Prometheus discovers the pods in another way, give the PromQL matchers that select this release's
  # members, such as `job="pods", namespace="shop", app="kvd"`. The alerts and the dashboard use them.
  selector: ""
  # -- Alerting rules for the Prometheus operator; see docs/operate/troubleshooting.md.
  prometheusRule:
    # -- Create the PrometheusRule.
    enabled: false
    # -- Labels for the PrometheusRule, if your Prometheus selects rules by label.
    labels: {}
    # -- Labels to add to each alert, such as `team: storage`.
    alertLabels: {}
    # -- URL of your copy of docs/operate/troubleshooting.md. Each alert links to its section there.
    runbookUrl: docs/operate/troubleshooting.md
    # -- Alerts to leave out, such as `KvdSlowPeer`.
    disabled: []
  # -- A ConfigMap with a Grafana dashboard, which Grafana's sidecar finds by its labels.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}

## Security

tls:
  # -- To enable TLS on the client port, set one of generate, secretName and issuerRef. Renewed certificates are
  # picked up without a restart. The admin port (probes and metrics) has neither TLS nor authentication.
  client:
    # -- Let the members create a CA, and issue and renew their own certificates. Clients trust ca.crt in the
    # ConfigMap <name>-auto-ca.
    generate: false
    # -- Your own Secret with tls.crt, tls.key and ca.crt. The certificate must be valid for
    # <name>.<namespace>.svc, *.<name>-peer.<namespace>.svc and localhost.
    secretName: ""
    # -- A cert-manager issuer that provides ca.crt, such as `{name: my-ca, kind: ClusterIssuer}`. The certificate
    # is stored in the Secret <name>-tls.
    issuerRef: {}
    # -- Additional names for a generated or issued certificate, such as a load balancer's. With generate, IP
    # addresses work too.
    extraDnsNames: []
    # -- Also accept plaintext on the same port while you move clients to TLS.
    allowPlaintext: false
    # -- Require a client certificate signed by ca.crt (mutual TLS). With auth.enabled, its common name is the
    # user. kvctl in the pods presents the server certificate, so that must allow client authentication too.
    requireCertificates: false

auth:
  # -- Create the root user and require clients to authenticate. Setting this back to false doesn't turn
  # authentication off. kvctl in the pods runs as root, so anyone who can `kubectl exec` into them is root.
  enabled: false
  # -- Users and their key prefixes, such as `shop: {passwordKey: shop, readwrite: [/shop/], read: [/config/]}`.
  # Each needs one of `passwordKey` (a key in usersSecretName), `serviceAccount` (NAME or NAMESPACE/NAME, templated)
  # and `certificate: true`. `roles` can list root and kvd:observer. Changes apply without a restart.
  users: {}
  # -- Your Secret with these users' passwords (templated). Defaults to <name>-users.
  usersSecretName: ""
  # -- Your Secret with the root password in its `password` key. By default the members generate one and store it
  # in the Secret <name>-root. To change the password, edit the Secret.
  secretName: ""
  # -- Let pods authenticate with a ServiceAccount token for this audience, such as `kvd`. Requires TLS.
  serviceAccountAudience: ""

# -- Per-prefix quotas, such as `/shop/: {bytes: 1Gi, keys: 100000, writes-per-second: 500}`. Prefixes must not
# overlap. Changes apply without a restart.
quotas: {}

peer:
  # -- Members always encrypt and authenticate their connections with a shared key, which they generate and store
  # in the Secret <name>-peer. To use your own, name a Secret whose `keys` key holds the output of `kvctl peer-key`.
  # For a running cluster, it must include the current key.
  secretName: ""

networkPolicy:
  # -- Only members can reach the peer port. By default, only the release's namespace can reach the client port,
  # or every namespace once TLS and authentication are both required, and anyone can reach the admin port.
  enabled: true
  # -- NetworkPolicyPeers that may reach the client port instead, such as `{namespaceSelector: {}}`.
  allowClientsFrom: []
  # -- NetworkPolicyPeers that may reach the admin port.
  allowMetricsFrom: []

# -- The pods' ServiceAccount. To use an existing one, set `create: false` and its `name`.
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
  # -- Where to back up: `s3://bucket/prefix`, optionally with `?endpoint=URL&region=R`, or `file:///path` on a
  # volume in extraVolumeMounts that all pods share.
  url: ""
  # -- A Secret with the output of `kvctl backup key` in `keys`, and optionally an AWS credentials file in
  # `credentials`. Without it, the backup isn't encrypted. Changes to the Secret apply without a restart.
  secretName: ""
  # -- Verify the S3 server's certificate against `ca.crt` in that Secret.
  privateCa: false
  # -- How far back you can restore.
  retention: 7d
  # -- How often new writes are uploaded.
  interval: 10s

# -- Bootstrap the cluster from a kvd or etcd backup if all volumes are empty. Existing data is never overwritten.
restore:
  # -- Turn the restore on. It needs exactly one source: pvc, upload or url.
  enabled: false
  source:
    # -- A PersistentVolumeClaim and the path of the backup file in it. Every pod mounts it read-only.
    pvc: {claim: "", file: ""}
    # -- Wait until you send the file with `kubectl exec -i POD -- kvctl snapshot restore - < FILE`.
    upload: false
    # -- The URL of a continuous backup. The key and credentials come from backup.secretName.
    url: ""
    # -- The cluster to restore if the URL holds several, as printed by `kvctl backup list`. Use --set-string.
    clusterId: ""
    # -- Restore the URL's state at this time (`2026-05-04T12:30:00Z`) instead of the latest.
    time: ""
    # -- Restore the URL's state at this revision instead of the latest.
    revision: 0
  # -- Added to the backup's revision, so that clients of the lost cluster notice and reload. For an upload, pass
  # --bump-revision to kvctl instead.
  bumpRevision: 1000000000

# -- After a permanent loss of quorum, the surviving pod to rebuild from and the old cluster's ID, as printed
# by `kvctl recover plan`. It takes effect once, when you next restart that pod.
recovery: {forceNewCluster: {pod: "", cluster: ""}}

## Scheduling and updates

# -- With mode `soft`, two members share a node only if there is no other. With `hard` they never do, and a pod
# without a node of its own stays Pending. Spreading over zones is always soft.
spread: {mode: soft, zoneKey: topology.kubernetes.io/zone}

# -- The pods' `topologySpreadConstraints`, which replace `spread`.
topologySpreadConstraints: []

# -- The pods' `affinity`.
affinity: {}

# -- The pods' `nodeSelector`.
nodeSelector: {}

# -- The pods' `tolerations`.
tolerations: []

# -- The pods' `priorityClassName`.
priorityClassName: ""

# -- Update only the pods whose ordinal is at least `partition`, to try a change on some members first.
updateStrategy: {partition: 0}

# -- How long a restarted pod must be ready before an update moves on to the next.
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

# -- Any other pod template fields, such as `merge: {spec: {runtimeClassName: gvisor}}`. Lists replace the chart's.
podTemplate: {merge: {}}

# -- Additional Kubernetes objects. Strings are rendered as templates. Keep a Secret that pods mount in this list
# until all of them are updated.
extraObjects: []

# -- Values shared with a parent chart.
global:
  # -- Overrides image.registry.
  imageRegistry: ""
  # -- Added to image.pullSecrets.
  imagePullSecrets: []
  # -- Overrides persistence.storageClass.
  storageClass: ""
