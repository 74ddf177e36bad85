---
# Source: kvd/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
              app.kubernetes.io/component: server
      ports:
        - {port: peer, protocol: TCP}
        - {port: client, protocol: TCP}
    - ports:
        - {port: client, protocol: TCP}
      from:
        - namespaceSelector: {}
        # The pod of `helm test`.
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
              app.kubernetes.io/component: test
    - ports:
        - {port: admin, protocol: TCP}

---
# Source: kvd/templates/poddisruptionbudget.yaml
# Evicts one pod at a time, whatever the number of members. Each member also checks before it stops
# whether the others keep their quorum. A single pod can always be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server

---
# Source: kvd/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
automountServiceAccountToken: false

---
# Source: kvd/templates/secrets-generated.yaml
# The members fill this object if they need it. It has no data here, so that helm and kubectl apply
# never overwrite what the members wrote.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-peer
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
type: Opaque
---
# Source: kvd/templates/secrets-generated.yaml
# The members fill this object if they need it. It has no data here, so that helm and kubectl apply
# never overwrite what the members wrote.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-root
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    note: x
type: Opaque
---
# Source: kvd/templates/secrets-generated.yaml
# The members fill this object if they need it. It has no data here, so that helm and kubectl apply
# never overwrite what the members wrote.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-auto-ca
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    note: x
type: Opaque
---
# Source: kvd/templates/configmap-cluster.yaml
# Records which cluster the volumes belong to. The members write it. It has no data here, so that
# helm and kubectl apply never overwrite what the members wrote.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd-cluster
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x

---
# Source: kvd/templates/configmap.yaml
# Settings that members reload while they are running. Changes reach them within two minutes, without a
# restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd-runtime
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
data:
  kvd.yaml: |
    log-level: debug
    quota-backend-bytes: 0
---
# Source: kvd/templates/configmap.yaml
# The declared users. Changes reach the members within two minutes, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd-users
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
data:
  users.yaml: |
    {}

---
# Source: kvd/templates/extra-objects.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mine

---
# Source: kvd/templates/secrets-generated.yaml
# The members fill this object if they need it. It has no data here, so that helm and kubectl apply
# never overwrite what the members wrote.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd-auto-ca
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    note: x

---
# Source: kvd/templates/role.yaml
# Access to named objects only. No permission to create or list objects. The rules do not depend on
# the values, because pods of an earlier revision need them too.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: ["kvd"]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: [kvd-cluster, kvd-auto-ca]
    verbs: ["get", "patch"]
  - apiGroups: [""]
    resources: ["secrets"]
    resourceNames: [kvd-peer, kvd-root, kvd-auto-ca]
    verbs: ["get", "patch"]

---
# Source: kvd/templates/rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kvd
subjects:
  - kind: ServiceAccount
    name: kvd
    namespace: default

---
# Source: kvd/templates/service-client-headless.yaml
# The addresses of all ready members, for clients that balance the load themselves.
apiVersion: v1
kind: Service
metadata:
  name: kvd-headless
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  ipFamilies: 
    - IPv6
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2379
      targetPort: client
      appProtocol: tls

---
# Source: kvd/templates/service-peer.yaml
# DNS names of all pods for the members. Includes pods that are not ready, because members must find
# each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: kvd-peer
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ipFamilyPolicy: PreferDualStack
  ipFamilies: 
    - IPv6
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: peer
      port: 2380
      targetPort: peer
      appProtocol: tls
    - name: client
      port: 2379
      targetPort: client
      appProtocol: tls
    - name: admin
      port: 2381
      targetPort: admin
      appProtocol: http

---
# Source: kvd/templates/service.yaml
# Connects clients to any ready member.
apiVersion: v1
kind: Service
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    lb: "y"
    note: x
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: 
    - 192.0.2.0/24
  loadBalancerClass: "example.com/lb"
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  ipFamilies: 
    - IPv6
  trafficDistribution: PreferClose
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2379
      targetPort: client
      appProtocol: tls
      nodePort: 32379

---
# Source: kvd/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  replicas: 5
  serviceName: kvd-peer
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
        kvd/settings: |
          auth-kubernetes: kvd
          auth-root-password-file: /run/kvd/root/password
          auth-users-file: /etc/kvd/users.yaml
          auto-compaction-retention: 1h
          backup-interval: 5s
          backup-key-file: /run/kvd/backup/keys
          backup-retention: 30d
          backup-url: s3://bucket/kvd?endpoint=https://s3.example&region=r
          bootstrap-on-total-loss: halt
          busy-poll: true
          cert-file: /run/kvd/tls/tls.crt
          client-cert-auth: true
          data-dir: /var/lib/kvd/data
          initial-cluster-token: default/kvd
          key-file: /run/kvd/tls/tls.key
          kubernetes-namespace: default
          kubernetes-peer-service: kvd-peer
          kubernetes-statefulset: kvd
          listen-client-urls: https://0.0.0.0:2379
          listen-metrics-urls: http://0.0.0.0:2381
          listen-peer-urls: http://0.0.0.0:2380
          max-txn-ops: 256
          peer-secret-name: kvd-peer
          restore-cluster-id: "1e5"
          restore-from: s3://bucket/old
          restore-to-time: "2026-05-04T12:30:00Z"
          shutdown-delay: 5s
          shutdown-drain-timeout: 15s
          shutdown-guard-max-wait: 120s
          termination-grace-period: 180s
          trusted-ca-file: /run/kvd/tls/ca.crt
        pod: annotation
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: kvd
        app.kubernetes.io/name: kvd
        kvd/secured: "true"
        pod: label
        team: storage
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: server
                  app.kubernetes.io/instance: kvd
                  app.kubernetes.io/name: kvd
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - --config-file=/etc/kvd/kvd.yaml
        - --runtime-config-file=/etc/kvd/runtime/kvd.yaml
        env:
        - name: KVD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: KVD_KUBERNETES_NODE
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: KVD_HELM_CHART
          value: kvd-0.5.0.tgz
        - name: KVCTL_ENDPOINTS
          value: https://localhost:2379
        - name: KVCTL_CACERT
          value: /run/kvd/tls/ca.crt
        - name: KVCTL_CERT
          value: /run/kvd/tls/tls.crt
        - name: KVCTL_KEY
          value: /run/kvd/tls/tls.key
        - name: KVCTL_USER
          value: root
        - name: KVCTL_PASSWORD_FILE
          value: /run/kvd/root/password
        - name: KVD_BACKUP_URL
          value: s3://bucket/kvd?endpoint=https://s3.example&region=r
        - name: KVD_BACKUP_KEY_FILE
          value: /run/kvd/backup/keys
        - name: AWS_SHARED_CREDENTIALS_FILE
          value: /run/kvd/backup/credentials
        - name: AWS_CA_BUNDLE
          value: /run/kvd/backup/ca.crt
        - name: A
          value: b
        image: registry.example/kvd:1.2.3
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: admin
          periodSeconds: 10
          timeoutSeconds: 5
        name: kvd
        ports:
        - containerPort: 2379
          name: client
        - containerPort: 2380
          name: peer
        - containerPort: 2381
          name: admin
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: admin
          periodSeconds: 2
          timeoutSeconds: 3
        resizePolicy:
        - resourceName: cpu
          restartPolicy: NotRequired
        - resourceName: memory
          restartPolicy: RestartContainer
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 17280
          httpGet:
            path: /startupz
            port: admin
          periodSeconds: 5
          timeoutSeconds: 3
        volumeMounts:
        - mountPath: /var/lib/kvd
          name: data
        - mountPath: /etc/kvd
          name: config
          readOnly: true
        - mountPath: /tmp
          name: tmp
        - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          name: apiserver
          readOnly: true
        - mountPath: /run/kvd/users
          name: users
        - mountPath: /run/kvd/backup
          name: backup
        - mountPath: /run/kvd/tls
          name: tls
        - mountPath: /run/kvd/root
          name: root
      enableServiceLinks: false
      hostNetwork: false
      nodeSelector:
        disk: fast
      priorityClassName: high
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: kvd
      terminationGracePeriodSeconds: 180
      tolerations:
      - operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: server
            app.kubernetes.io/instance: kvd
            app.kubernetes.io/name: kvd
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: server
            app.kubernetes.io/instance: kvd
            app.kubernetes.io/name: kvd
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: config
        projected:
          sources:
          - downwardAPI:
              items:
              - fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.annotations['kvd/settings']
                path: kvd.yaml
          - configMap:
              items:
              - key: users.yaml
                path: users.yaml
              name: kvd-users
              optional: true
          - configMap:
              items:
              - key: kvd.yaml
                path: runtime/kvd.yaml
              name: kvd-runtime
      - emptyDir: {}
        name: tmp
      - name: apiserver
        projected:
          sources:
          - serviceAccountToken:
              expirationSeconds: 3600
              path: token
          - configMap:
              items:
              - key: ca.crt
                path: ca.crt
              name: kube-root-ca.crt
          - downwardAPI:
              items:
              - fieldRef:
                  fieldPath: metadata.namespace
                path: namespace
      - name: users
        secret:
          defaultMode: 288
          optional: true
          secretName: kvd-users
      - name: backup
        secret:
          defaultMode: 288
          secretName: my-backup
      - name: tls
        secret:
          defaultMode: 288
          items:
          - key: ca.crt
            path: ca.crt
          - key: tls.crt
            path: tls.crt
          - key: tls.key
            path: tls.key
          secretName: kvd-tls
      - name: root
        secret:
          defaultMode: 288
          items:
          - key: password
            path: password
          secretName: my-password
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          backup: "no"
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: fast
        resources:
          requests:
            storage: 100Gi

---
# Source: kvd/templates/certificate.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  secretName: kvd-tls
  issuerRef:
    kind: ClusterIssuer
    name: my-ca
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages:
    - digital signature
    - server auth
    - client auth
  dnsNames:
    - "kvd"
    - "kvd.default"
    - "kvd.default.svc"
    - "kvd.default.svc.cluster.local"
    - "kvd-headless"
    - "kvd-headless.default"
    - "kvd-headless.default.svc"
    - "kvd-headless.default.svc.cluster.local"
    - "*.kvd-peer.default"
    - "*.kvd-peer.default.svc"
    - "*.kvd-peer.default.svc.cluster.local"
    - "kvd.example"
    - localhost

---
# Source: kvd/templates/podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
  annotations:
    note: x
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
  namespaceSelector:
    matchNames: [default]
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 30s
      # The name of a pod stays the same after a restart. Its address does not.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}

---
# Source: kvd/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
    team: storage
    release: prometheus
  annotations:
    note: x
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
  namespaceSelector:
    matchNames: [default]
  endpoints:
    - port: admin
      path: /metrics
      interval: 30s
      # The name of a pod stays the same after a restart. Its address does not.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
# Source: kvd/templates/tests/test-cluster.yaml
# `helm test` runs `kvctl check cluster`. It does not check the number of members, because
# `kubectl scale` may have changed it.
apiVersion: v1
kind: Pod
metadata:
  # `helm template | kubectl apply` creates this pod too, and cannot change it. So each spec has its own name.
  name: kvd-test-a79d02
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  nodeSelector:
    disk: fast
  tolerations:
    - operator: Exists
  containers:
    - name: check
      image: registry.example/kvd:1.2.3
      imagePullPolicy: IfNotPresent
      command: ["/usr/bin/kvctl"]
      args:
        - --endpoints=kvd.default.svc:2379
        - check
        - cluster
      # A ResourceQuota rejects a pod that omits any of these.
      resources:
        requests: {cpu: 250m, memory: 128Mi}
        limits: {cpu: 250m, memory: 128Mi}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      env:
        - {name: KVCTL_CACERT, value: /run/kvd/tls/ca.crt}
        - {name: KVCTL_CERT, value: /run/kvd/tls/tls.crt}
        - {name: KVCTL_KEY, value: /run/kvd/tls/tls.key}
        - {name: KVCTL_USER, value: root}
        - {name: KVCTL_PASSWORD_FILE, value: /run/kvd/root/password}
      volumeMounts:
        - {name: tls, mountPath: /run/kvd/tls}
        - {name: root, mountPath: /run/kvd/root}
  volumes:
    - name: tls
      secret:
        secretName: "kvd-tls"
        defaultMode: 288
        items:
          - {key: ca.crt, path: ca.crt}
          - {key: tls.crt, path: tls.crt}
          - {key: tls.key, path: tls.key}
    - name: root
      secret:
        secretName: "my-password"
        defaultMode: 288
        items:
          - {key: password, path: password}

