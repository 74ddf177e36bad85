apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvd
spec:
  replicas: 3  # The members read this number, and join or leave the cluster to match it.
  serviceName: kvd-peer
  podManagementPolicy: Parallel  # No pod is ready without a quorum, so they must start together.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvd
        app.kubernetes.io/instance: kvd
        app.kubernetes.io/component: server
        app.kubernetes.io/managed-by: kustomize  # The NetworkPolicy selects this label.
        kvd/secured: "false"  # Keeps these pods closed to other namespaces during a switch to the chart.
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp,root
    spec:
      serviceAccountName: kvd
      enableServiceLinks: false  # kvd would read variables such as KVD_PORT as settings.
      terminationGracePeriodSeconds: 180
      containers:
        - name: kvd
          image: kvd:0.5.0
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/kvd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            # Find the other members, and encrypt the traffic between them with a key from this Secret.
            - --kubernetes-statefulset=kvd
            - --kubernetes-node=$(NODE_NAME)
            - --initial-cluster-token=$(NAMESPACE)/kvd
            - --peer-secret-name=kvd-peer
            # Require authentication if this is a new cluster, with a root password generated into this Secret.
            - --auth-new-clusters-only=true
            - --auth-secret-name=kvd-root
            - --auth-root-password-file=/run/kvd/root/password
            # Keep an hour of history. By default, it grows until the volume is full.
            - --auto-compaction-retention=1h
            # Polling lowers latency, but uses far more CPU than the pod requests.
            - --busy-poll=false
            # Let the web console work under the Service's names.
            - --cors=http://kvd:2379,http://kvd.$(NAMESPACE).svc:2379,http://kvd.$(NAMESPACE).svc.cluster.local:2379
            # On SIGTERM, wait until the others have a quorum without this member, and drain the clients.
            - --shutdown-guard-max-wait=120s
            - --shutdown-delay=5s
            - --shutdown-drain-timeout=15s
            - --termination-grace-period=180s
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # Let kvctl in the pod log in as root, at any member.
            - {name: KVCTL_USER, value: root}
            - {name: KVCTL_PASSWORD_FILE, value: /run/kvd/root/password}
            - {name: KVCTL_INSECURE_CREDENTIALS, value: "true"}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: admin, containerPort: 2381}
          startupProbe:  # Allows 30 minutes to load the data.
            httpGet: {path: /startupz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 360
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}  # kvd sizes its caches from this limit.
          resizePolicy:  # It reads the limit only at startup.
            - {resourceName: cpu, restartPolicy: NotRequired}
            - {resourceName: memory, restartPolicy: RestartContainer}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvd}
            - {name: tmp, mountPath: /tmp}  # Scratch space for kvctl.
            - {name: root, mountPath: /run/kvd/root}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: root, emptyDir: {medium: Memory, sizeLimit: 1Mi}}  # Keeps the root password off the disk.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Prefer different nodes and zones, but also run on a single node.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/instance: kvd, app.kubernetes.io/component: server}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/instance: kvd, app.kubernetes.io/component: server}
  # Kubernetes doesn't let you change this later, so choose the size and the StorageClass first.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
