# Connects clients to any ready member.
apiVersion: v1
kind: Service
metadata:
  name: kvd
spec:
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    # No appProtocol, because a service mesh would believe it even if the running pods use TLS.
    - {name: client, port: 2379, targetPort: client}
---
# Gives each pod a DNS name. The members must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: kvd-peer
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
    app.kubernetes.io/component: server
  ports:
    - {name: peer, port: 2380, targetPort: peer, appProtocol: tls}
    - {name: client, port: 2379, targetPort: client}
    - {name: admin, port: 2381, targetPort: admin, appProtocol: http}
