{{- include "kvd.restoreDefaults" . -}}
# Evicts one pod at a time, whatever the number of members. Each member also checks before it stops
# whether the others keep their quorum. A single pod can always be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kvd.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "kvd.selector" . | nindent 6 }}
