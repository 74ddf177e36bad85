apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kvd
resources: [servicemonitor.yaml, prometheusrule.yaml, dashboard.yaml]
