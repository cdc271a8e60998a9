"""Pods, containers and probes, as manifests describe them."""

import pytest

from tests.cluster.kubelet.manifests import Mount, Probe, read_manifests

SET = {
    "kind": "StatefulSet",
    "metadata": {"name": "broker"},
    "spec": {
        "replicas": 2,
        "serviceName": "brokers",
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        "template": {
            "metadata": {"labels": {"role": "broker"}},
            "spec": {
                "terminationGracePeriodSeconds": 90,
                "volumes": [{"name": "tls", "secret": {"secretName": "keys"}}],
                "containers": [
                    {
                        "name": "node",
                        "args": ["serve", "$(POD)", "$$(POD)"],
                        "env": [
                            {
                                "name": "POD",
                                "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}},
                            }
                        ],
                        "ports": [{"name": "admin", "containerPort": 9644}],
                        "startupProbe": {"grpc": {"port": 9092, "service": "startup"}},
                        "livenessProbe": {
                            "httpGet": {"port": "admin", "path": "/healthz"},
                            "periodSeconds": 3,
                            "timeoutSeconds": 2,
                            "failureThreshold": 6,
                        },
                        "lifecycle": {"preStop": {"exec": {"command": ["sleep", "1"]}}},
                        "securityContext": {"readOnlyRootFilesystem": True},
                        "volumeMounts": [{"name": "tls", "mountPath": "/tls", "readOnly": True}],
                    }
                ],
            },
        },
    },
}
SERVICES = [
    {
        "kind": "Service",
        "metadata": {"name": "entry"},
        "spec": {
            "selector": {"role": "broker"},
            "ports": [{"name": "grpc", "port": 80, "targetPort": 9092}],
        },
    },
    {
        "kind": "Service",
        "metadata": {"name": "brokers"},
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": True,
            "selector": {"role": "other"},
            "ports": [{"port": 9092}],
        },
    },
]


def containers(document):
    [pod] = read_manifests([document]).sets[0].pods()[1:]
    return pod.containers(
        "containers",
        namespace="logs",
        address="10.0.0.1",
        host_address="192.0.2.1",
        config_maps={},
        links={},
    )


def test_pods_have_numbers_labels_and_volumes():
    first, second = read_manifests([SET]).sets[0].pods()
    assert (first.name, second.name) == ("broker-0", "broker-1")
    assert second.labels["apps.kubernetes.io/pod-index"] == "1"
    assert second.volumes == {
        "tls": {"name": "tls", "secret": {"secretName": "keys"}},
        "data": {"claim": "data"},
    }
    assert (second.subdomain, second.grace_s, second.takes_links) == ("brokers", 90, True)


def test_containers_are_read_with_their_probes():
    [node] = containers(SET)
    assert node.arguments == ("serve", "broker-1", "$(POD)")
    assert node.probes == {
        "startupProbe": Probe(port=9092, service="startup"),
        "livenessProbe": Probe(port=9644, path="/healthz", period_s=3, timeout_s=2, failures=6),
    }
    assert node.mounts == (Mount("/tls", "tls", read_only=True),)
    assert node.pre_stop == ("sleep", "1")
    assert node.read_only_root


def test_a_mounted_sub_path_is_refused_for_it_is_never_renewed():
    spec = SET["spec"]["template"]["spec"]
    [node] = spec["containers"]
    mount = {"name": "tls", "mountPath": "/tls/a", "subPath": "a"}
    pod_spec = {**spec, "containers": [{**node, "volumeMounts": [mount]}]}
    template = {**SET["spec"]["template"], "spec": pod_spec}
    with pytest.raises(ValueError, match="/tls/a"):
        containers({**SET, "spec": {**SET["spec"], "template": template}})


def test_services_select_pods_by_all_their_labels():
    manifests = read_manifests([SET, *SERVICES])
    entry, brokers = manifests.services
    pod = manifests.sets[0].pod(0)
    assert entry.selects(pod)
    assert not brokers.selects(pod)
    assert entry.ports == (("grpc", 80, 9092),)
    assert (entry.headless, brokers.headless, brokers.names_unready) == (False, True, True)
