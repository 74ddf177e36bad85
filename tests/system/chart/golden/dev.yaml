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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
automountServiceAccountToken: false

---
# Source: kvd/templates/secrets-generated.yaml
# The members fill this Secret with a random value. It has no data here, so that helm and kubectl
# apply never overwrite that value.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-peer
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0

---
# Source: kvd/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
data:
  kvd.yaml: |
    auto-compaction-mode: periodic
    auto-compaction-retention: 1h
    bootstrap-marker: configmap
    bootstrap-marker-name: kvd-cluster
    bootstrap-max-founders: 3
    bootstrap-on-total-loss: reinitialize
    busy-poll: false
    data-dir: /var/lib/kvd/data
    desired-replicas-file: /etc/kvd/topology/replicas
    desired-replicas-poll-interval: 10s
    desired-replicas-source: apiserver
    election-timeout: 1000
    heartbeat-interval: 100
    initial-cluster-token: default/kvd
    kubernetes-namespace: default
    kubernetes-peer-service: kvd-peer
    kubernetes-statefulset: kvd
    listen-client-urls: http://0.0.0.0:2379
    listen-metrics-urls: http://0.0.0.0:2381
    listen-peer-urls: http://0.0.0.0:2380
    max-catching-up: 2
    max-voters: 7
    membership-replace-after-inactive: 10s
    membership-stability-window: 30s
    membership-unreachable-before-remove: 30s
    memory-limit-fraction: 0.5
    peer-secret-name: kvd-peer
    shutdown-delay: 5s
    shutdown-drain-timeout: 15s
    shutdown-guard-max-wait: 120s
    shutdown-leave-timeout: 45s
    standby-learners: false
    termination-grace-period: 180s
---
# Source: kvd/templates/configmap.yaml
# Settings that members read again while they run. Changes reach them within two minutes, without a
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
data:
  kvd.yaml: |
    quota-backend-bytes: 0
    log-level: info

---
# Source: kvd/templates/role.yaml
# Access to named objects only. No permission to create or list objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kvd
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: ["kvd"]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["kvd-cluster"]
    verbs: ["get", "patch"]
  - apiGroups: [""]
    resources: ["secrets"]
    resourceNames: ["kvd-peer"]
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2379
      targetPort: client
      appProtocol: grpc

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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: peer
      port: 2380
      targetPort: peer
      appProtocol: grpc
    - name: client
      port: 2379
      targetPort: client
      appProtocol: grpc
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2379
      targetPort: client
      appProtocol: grpc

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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.1.0
spec:
  replicas: 1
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
        checksum/config: 64ad1044389558d332647d72bf47d3b7f7155750730fbfe25558ca62bb49b09b
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: kvd
        app.kubernetes.io/name: kvd
    spec:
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
        image: kvd:0.1.0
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
          periodSeconds: 5
          timeoutSeconds: 3
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 360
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
      enableServiceLinks: false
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
          - configMap:
              name: kvd
          - configMap:
              items:
              - key: kvd.yaml
                path: runtime/kvd.yaml
              name: kvd-runtime
      - emptyDir: {}
        name: tmp
      - emptyDir: {}
        name: data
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
---
# Source: kvd/templates/tests/test-cluster.yaml
# `helm test` writes a key, reads it from every member, and watches it. It does not check the number
# of members, because `kubectl scale` may have changed it.
apiVersion: v1
kind: Pod
metadata:
  name: kvd-test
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
  containers:
    - name: check
      image: kvd:0.1.0
      imagePullPolicy: IfNotPresent
      command: ["/usr/bin/kvctl"]
      args:
        - --endpoints=kvd.default.svc:2379
        - check
        - cluster
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true

