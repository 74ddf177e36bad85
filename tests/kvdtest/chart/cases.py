"""Values that the chart must accept, by name. The last two are rendered in golden files."""

from kvdtest.chart.helm import CHART

CASES = {
    "default": ({}, ()),
    "dev": ({}, [CHART / "values-dev.yaml"]),
    "production": ({}, [CHART / "values-production.yaml"]),
    "quickstart": ({}, [CHART / "../../client/examples/kubernetes/kvd-values.yaml"]),
    "own-role": ({"rbac": {"create": False}, "peer": {"secretName": "my-keys"}}, ()),
    "everything": (
        {
            "replicaCount": 5,
            "commonLabels": {"team": "storage"},
            "commonAnnotations": {"note": "x"},
            "image": {"registry": "registry.example", "tag": "1.2.3"},
            "podLabels": {"pod": "label"},
            "podAnnotations": {"pod": "annotation"},
            "nodeSelector": {"disk": "fast"},
            "tolerations": [{"operator": "Exists"}],
            "priorityClassName": "high",
            "extraEnv": [{"name": "A", "value": "b"}],
            "service": {
                "type": "LoadBalancer",
                "nodePort": 32379,
                "loadBalancerSourceRanges": ["192.0.2.0/24"],
                "loadBalancerClass": "example.com/lb",
                "externalTrafficPolicy": "Local",
                "annotations": {"lb": "y"},
                "ipFamilies": ["IPv6"],
                "ipFamilyPolicy": "PreferDualStack",
                "trafficDistribution": "PreferClose",
            },
            "networkPolicy": {"allowClientsFrom": [{"namespaceSelector": {}}]},
            "metrics": {
                "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
                "podMonitor": {"enabled": True},
            },
            "backup": {
                "url": "s3://bucket/kvd?endpoint=https://s3.example&region=r",
                "secretName": "my-backup",
                "privateCa": True,
                "retention": "30d",
                "interval": "5s",
            },
            "restore": {
                "enabled": True,
                "source": {"url": "s3://bucket/old", "clusterId": "1e5", "time": "2026-05-04T12:30:00Z"},
            },
            "config": {"max-txn-ops": 256, "busy-poll": True, "log-level": "debug"},
            "persistence": {"storageClass": "fast", "size": "100Gi", "labels": {"backup": "no"}},
            "tls": {
                "client": {
                    "issuerRef": {"name": "my-ca", "kind": "ClusterIssuer"},
                    "extraDnsNames": ["kvd.example"],
                    "requireCertificates": True,
                }
            },
            "auth": {"enabled": True, "secretName": "my-password", "serviceAccountAudience": "kvd"},
            "probes": {"readiness": {"periodSeconds": 2}},
            "podTemplate": {"merge": {"spec": {"hostNetwork": False}}},
            "extraObjects": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "mine"}}],
        },
        (),
    ),
}
