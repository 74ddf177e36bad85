apiVersion: v2
name: kvd
description: A replicated key-value store that speaks the etcd v3 API
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, raft, grpc]
maintainers:
  - name: the kvd authors
annotations:
  artifacthub.io/license: Apache-2.0
