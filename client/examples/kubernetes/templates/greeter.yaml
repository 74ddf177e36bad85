apiVersion: v1
kind: ServiceAccount
metadata: {name: greeter}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: greeter}
spec:
  selector:
    matchLabels: {app: greeter}
  template:
    metadata:
      labels: {app: greeter}
    spec:
      serviceAccountName: greeter
      imagePullSecrets: {{ (.Values.global).imagePullSecrets | default list | toJson }}
      containers:
        - name: greeter
          image: {{ required "add --set registry=$REGISTRY" .Values.registry }}/greeter:1
          volumeMounts: [{name: kvd, mountPath: /run/kvd}]
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: kvd
          projected:
            sources:
              - configMap: {name: kvd-auto-ca, items: [{key: ca.crt, path: ca.crt}]}
              - serviceAccountToken: {audience: kvd, path: token}
