# Node drains evict one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
---
# Keeps other namespaces away, because client traffic isn't encrypted. This policy's name and
# podSelector differ from the chart's, so that it never changes who can reach the chart's pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvd-ingress
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/managed-by: kustomize
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: client}]
      from:
        - podSelector: {}  # All pods of this namespace. Add the namespaces of your clients here.
    - ports: [{port: peer}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
              app.kubernetes.io/component: server
    - ports: [{port: admin}]  # Probes and metrics, from anywhere.
