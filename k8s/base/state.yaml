# The members fill in the next three objects. They are empty here, so that kubectl apply never overwrites them.

# Records that the cluster exists, so that pods that lost their volumes don't bootstrap an empty one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvd-cluster
---
# Holds the key with which the members authenticate each other.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-peer
type: Opaque
---
# Holds the root password.
apiVersion: v1
kind: Secret
metadata:
  name: kvd-root
type: Opaque
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kvd
---
# These pods don't use kvd-auto-ca. The chart's pods do, and must not lose access to it
# if someone applies this Role on top.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kvd
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [kvd], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [kvd-cluster, kvd-auto-ca], verbs: [get, patch]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [kvd-peer, kvd-root, kvd-auto-ca], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kvd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: kvd}
subjects:
  - {kind: ServiceAccount, name: kvd}
