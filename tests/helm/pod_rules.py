"""Checks that the pods of rendered objects would start, and could be reached and updated."""

import json
import subprocess
from collections.abc import Mapping

from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import ConfigError, load_config
from tests.cluster.kubelet.environment import service_links
from tests.cluster.kubelet.manifests import (
    Container,
    Manifests,
    Pod,
    StatefulSet,
    read_manifests,
    secret_sources,
)
from tests.helm.rendering import NAMESPACE, CheckError, Objects

_HOST_ADDRESS = "192.0.2.1"
# The time needed beyond shutdown.timeout.ms for the process to exit.
_STOP_MARGIN_MS = 15_000
_LINKS = service_links([("millstream", "10.96.0.10", [("grpc", 9092)])])
_EXEC = 'exec millstream "$@"\n'
# The gRPC services, and the paths on the admin port. With TLS, probes use the admin port, because
# kubelets have no client certificate.
_PROBES = {
    "startupProbe": ("startup", "/startupz"),
    "readinessProbe": ("ready", "/readyz"),
    "livenessProbe": ("", "/healthz"),
}


def containers_of(manifests: Manifests, pod: Pod) -> list[Container]:
    """The pod's init container and the node's container."""
    return [
        container
        for kind in ("initContainers", "containers")
        for container in pod.containers(
            kind,
            namespace=NAMESPACE,
            address="10.244.0.2",
            host_address=_HOST_ADDRESS,
            config_maps=manifests.config_maps,
            links=_LINKS,
        )
    ]


def started(container: Container) -> tuple[NodeConfig, list[str]]:
    """The configuration and the arguments that ``millstream`` gets in a container, after the start
    script if there is one. Raises ConfigError."""
    environment: Mapping[str, str] = container.environment
    arguments = list(container.arguments)
    if container.command:
        shell, option, script, name = container.command
        if not script.endswith(_EXEC):
            raise CheckError(f"{container.name}: millstream must be the container's first process")
        report = script.removesuffix(_EXEC) + 'echo "$@"; /usr/bin/env'
        command = [shell, "-e", option, report, name, *arguments]
        words, *lines = subprocess.check_output(command, env=environment, text=True).splitlines()
        arguments = words.split()
        environment = dict(line.split("=", 1) for line in lines)
    return load_config(None, environment, {}).config, arguments


def check_pods(objects: Objects) -> dict[str, NodeConfig]:
    """Check every pod, and return the configurations by the pods' names."""
    manifests = read_manifests(objects)
    configs = {}
    for workload in manifests.sets:
        for pod in workload.pods():
            for container in containers_of(manifests, pod):
                try:
                    config, _ = started(container)
                except ConfigError as error:
                    raise CheckError(f"{pod.name}/{container.name}: {error}") from None
                _check_secret_files(workload, pod, container, config)
            _check_probes(pod, container, config)
            if pod.grace_s * 1000 < config.shutdown_timeout_ms + _STOP_MARGIN_MS:
                raise CheckError(f"{pod.name}: the grace period is too short for a shutdown")
            own = f"{pod.name}.{pod.subdomain}:9092" if "metadata" in config.process_roles else None
            if config.voters.get(config.node_id) != own:
                raise CheckError(f"{pod.name}: its id and roles do not match the list of voters")
            configs[pod.name] = config
        # No metadata node is ready without a majority.
        first = configs[workload.pod(0).name]
        if "metadata" in first.process_roles and len(first.voters) > 1 and not workload.parallel:
            raise CheckError(f"{workload.name} has the wrong podManagementPolicy")
    _check_ports(objects, manifests)
    return configs


def _check_secret_files(
    workload: StatefulSet, pod: Pod, container: Container, config: NodeConfig
) -> None:
    mounted = {
        f"{mount.path}/{item['path']}"
        for mount in container.mounts
        for _, items in secret_sources(pod.volumes[mount.volume])
        for item in items
    }
    words = json.dumps(config.model_dump(mode="json")).split('"')
    if missing := {word for word in words if word.startswith("/etc/")} - mounted:
        raise CheckError(f"{pod.name}/{container.name}: not mounted: {sorted(missing)}")
    keys = [path for path in mounted if "/tls/" in path and path.endswith(".key")]
    if others := [path for path in keys if workload.name not in path]:
        raise CheckError(f"{pod.name} can read the private keys of another role: {others}")


def _check_probes(pod: Pod, container: Container, config: NodeConfig) -> None:
    found = {kind: (one.port, one.service, one.path) for kind, one in container.probes.items()}
    wanted = {
        kind: (9644, "", path) if config.has_tls else (9092, service, "")
        for kind, (service, path) in _PROBES.items()
    }
    if found != wanted:
        raise CheckError(f"{pod.name}: unexpected probes: {found}")


def _check_ports(objects: Objects, manifests: Manifests) -> None:
    """Check that each port of a Service leads to a container, through the NetworkPolicy."""
    pods = [pod for workload in manifests.sets for pod in workload.pods()]
    policies = [item["spec"] for item in objects if item["kind"] == "NetworkPolicy"]
    for service in manifests.services:
        selected = [pod for pod in pods if service.selects(pod)]
        if not selected:
            raise CheckError(f"the Service {service.name} selects no pod")
        for pod in selected:
            names = {
                one["containerPort"]: one["name"] for one in pod.spec["containers"][0]["ports"]
            }
            for _, _, target in service.ports:
                if target not in names:
                    raise CheckError(f"{pod.name} has no port {target} for {service.name}")
                for policy in policies:
                    opened = {port["port"] for rule in policy["ingress"] for port in rule["ports"]}
                    if not opened & {target, names[target]}:
                        raise CheckError(f"the NetworkPolicy closes the port {names[target]}")
