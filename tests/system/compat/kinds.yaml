# Objects of the kinds that neither a new API server nor kubernetes-objects.jsonl.gz has. Many fields are zero or
# unset on purpose, because kubectl shows some zeros and leaves others out.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: &x {name: x}, data: {binary: AP8=, empty: ""}, immutable: false}
- {apiVersion: v1, kind: ServiceAccount, metadata: *x, automountServiceAccountToken: false}
- {apiVersion: v1, kind: LimitRange, metadata: *x, spec: {limits: [{type: Container, max: {cpu: 2, memory: 1Gi}}]}}
- {apiVersion: v1, kind: ResourceQuota, metadata: *x, spec: {hard: {pods: 0}}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: *x
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /x}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: *x
  spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Gi}}}
- apiVersion: v1
  kind: PodTemplate
  metadata: *x
  template: &once
    spec:
      restartPolicy: Never
      volumes: [{name: a, emptyDir: {}}, {name: b, configMap: {name: c}}]
      containers: &containers
      - {name: a, image: a, args: ["", "1", "a\n  b\n"], securityContext: {runAsUser: 0}, livenessProbe: {tcpSocket: {port: web}}}
- apiVersion: v1
  kind: ReplicationController
  metadata: *x
  spec: {replicas: 0, template: &always {metadata: {labels: *x}, spec: {containers: *containers}}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: *x, spec: {selector: {matchLabels: *x}, template: *always}}
- {apiVersion: apps/v1, kind: ControllerRevision, metadata: *x, revision: 0, data: {a: [1, b]}}
- {apiVersion: batch/v1, kind: Job, metadata: *x, spec: {template: *once}}
- {apiVersion: batch/v1, kind: CronJob, metadata: *x, spec: {schedule: "* * * * *", jobTemplate: {spec: {template: *once}}}}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: *x, spec: {maxUnavailable: 0}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: *x, value: -5}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: *x, handler: a}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: *x
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}}
- {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: *x, spec: {rules: [{host: "*.example.com"}]}}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: *x, spec: {controller: example.com/a}}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: *x, spec: {ingress: [{}]}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: *x, provisioner: a}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: *x, spec: {}}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: *x, spec: {drivers: [{name: a, nodeID: a}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: *x, storageClassName: x}
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  metadata: *x
  spec: {attacher: a, nodeName: a, source: {persistentVolumeName: x}}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: *x
  webhooks: &webhooks
  - name: a.example.com
    sideEffects: None
    admissionReviewVersions: [v1]
    clientConfig: {url: "https://127.0.0.1:1"}
    rules: &rules [{operations: ["*"], apiGroups: [""], apiVersions: [v1], resources: [nothing]}]
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: *x, webhooks: *webhooks}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: *x
  spec: {matchConstraints: {resourceRules: *rules}, validations: [{expression: "true"}]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata: *x
  spec: {policyName: x, validationActions: [Warn]}
