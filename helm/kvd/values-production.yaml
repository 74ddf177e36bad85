# Three members that never share a host, with TLS, users, more memory and longer shutdown times.
replicaCount: 3
# The pods start once this Secret exists. docs/operate/kubernetes-security.md shows how to create it.
tls: {client: {secretName: kvd-tls}}
auth: {enabled: true}
networkPolicy:
  # The admin port needs no login. Replace `monitoring` with the namespace of your Prometheus.
  allowMetricsFrom:
    - podSelector: {}
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
spread: {mode: hard}
persistence: {size: 50Gi}
resources:
  requests: {cpu: "1", memory: 4Gi}
  limits: {memory: 4Gi}
# A stopping member waits up to 10 minutes for the others to have a quorum without it.
config: {shutdown-guard-max-wait: 600s}
# For a continuous backup (docs/operate/kubernetes-recovery.md#enable-backups), add:
# backup: {url: "s3://bucket/kvd", secretName: kvd-backup}
# With the Prometheus operator, add:
# metrics: {serviceMonitor: {enabled: true}, prometheusRule: {enabled: true}, dashboard: {enabled: true}}
