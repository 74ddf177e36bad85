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
        # The pods of this namespace.
        - podSelector: {}
    - ports:
        - {port: admin, protocol: TCP}
---
# Source: kvd/templates/networkpolicy.yaml
# Opens the client port of the pods that require TLS and authentication. This goes by the pod's label
# rather than the values, because pods of several revisions may be running.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvd-secured
  namespace: default
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
    matchExpressions:
      - {key: kvd/secured, operator: In, values: ["true"]}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: client, protocol: TCP}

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
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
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
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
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
data:
  kvd.yaml: |
    log-level: info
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
data:
  users.yaml: |
    {}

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
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep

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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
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
      appProtocol: tls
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: kvd-0.5.0
spec:
  replicas: 3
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
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp,root
        kvd/settings: |
          auth-new-clusters-only: true
          auth-root-password-file: /run/kvd/root/password
          auth-secret-name: kvd-root
          auth-users-file: /etc/kvd/users.yaml
          auto-compaction-retention: 1h
          bootstrap-on-total-loss: halt
          busy-poll: false
          cors: http://kvd:2379,http://kvd.default.svc:2379,http://kvd.default.svc.cluster.local:2379
          data-dir: /var/lib/kvd/data
          initial-cluster-token: default/kvd
          kubernetes-namespace: default
          kubernetes-peer-service: kvd-peer
          kubernetes-statefulset: kvd
          listen-client-urls: http://0.0.0.0:2379
          listen-metrics-urls: http://0.0.0.0:2381
          listen-peer-urls: http://0.0.0.0:2380
          peer-secret-name: kvd-peer
          shutdown-delay: 5s
          shutdown-drain-timeout: 15s
          shutdown-guard-max-wait: 120s
          termination-grace-period: 180s
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: kvd
        app.kubernetes.io/name: kvd
        kvd/secured: "false"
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
        - name: KVCTL_INSECURE_CREDENTIALS
          value: "true"
        - name: KVCTL_USER
          value: root
        - name: KVCTL_PASSWORD_FILE
          value: /run/kvd/root/password
        image: kvd:0.5.0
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
          periodSeconds: 1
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
        - mountPath: /run/kvd/users
          name: users
        - mountPath: /run/kvd/root
          name: root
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
      - emptyDir:
          medium: Memory
          sizeLimit: 1Mi
        name: root
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
---
# Source: kvd/templates/tests/test-cluster.yaml
# `helm test` runs `kvctl check cluster`. It does not check the number of members, because
# `kubectl scale` may have changed it.
apiVersion: v1
kind: Pod
metadata:
  # `helm template | kubectl apply` creates this pod too, and cannot change it. So each spec has its own name.
  name: kvd-test-de7125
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
      image: kvd:0.5.0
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
        - {name: KVCTL_USER, value: root}
        - {name: KVCTL_PASSWORD_FILE, value: /run/kvd/root/password}
      volumeMounts:
        - {name: root, mountPath: /run/kvd/root}
  volumes:
    - name: root
      secret:
        secretName: "kvd-root"
        defaultMode: 288
        items:
          - {key: password, path: password}

