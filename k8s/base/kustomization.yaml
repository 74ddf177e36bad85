apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kvd
resources: [namespace.yaml, statefulset.yaml, services.yaml, state.yaml, policies.yaml]
# Added to the metadata of every object. The chart's ServiceMonitor finds the Services by these labels.
labels:
  - pairs:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
      app.kubernetes.io/component: server
