"""Checks everything in deploy/ that can be checked without a cluster or a network."""

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import kubernetes_validate
import yaml

from millstream_server.node.config import NodeConfig
from millstream_server.node.config_sources import load_config
from tests.cluster.kubelet.environment import service_links
from tests.cluster.kubelet.manifests import Container, Pod, read_manifests

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
BASE = DEPLOY / "kubernetes" / "base"
TLS_OVERLAY = DEPLOY / "kubernetes" / "overlays" / "prod-3-tls"
SECURE_OVERLAY = DEPLOY / "kubernetes" / "overlays" / "prod-3-secure"
KAFKA_OVERLAY = DEPLOY / "kubernetes" / "overlays" / "kafka"
SHIPPER = DEPLOY / "shippers" / "otel-collector"
GRPC_PROBES = {
    "startupProbe": {"port": 9092, "service": "startup"},
    "readinessProbe": {"port": 9092, "service": "ready"},
    "livenessProbe": {"port": 9092},
}
# With TLS, probes use the admin port, because kubelets have no client certificate.
ADMIN_PROBES = {
    "startupProbe": {"port": "admin", "path": "/startupz"},
    "readinessProbe": {"port": "admin", "path": "/readyz"},
    "livenessProbe": {"port": "admin", "path": "/healthz"},
}
KUBERNETES_VERSIONS = ("1.30", "1.33", "1.37")
# The time needed beyond shutdown.timeout.ms, for the preStop hook and for the process to exit.
STOP_MARGIN_MS = 15_000
# With Parallel, a rolling update stops a pod while another is not ready. Only metadata nodes need
# it, because none of them is ready without a majority.
POD_MANAGEMENT = {
    "millstream-metadata": "Parallel",
    "millstream-broker": "OrderedReady",
    "millstream-coordinator": "OrderedReady",
}
IMAGE = "millstream:" + tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


class CheckError(Exception):
    """A file in deploy/ is wrong."""


def documents(text: str) -> list[dict[str, Any]]:
    return [document for document in yaml.safe_load_all(text) if document]


def rendered(folder: Path) -> list[dict[str, Any]] | None:
    """Return a folder's objects as kustomize renders them, or None if kustomize is not
    installed."""
    for command in (["kubectl", "kustomize"], ["kustomize", "build"]):
        if shutil.which(command[0]):
            done = subprocess.run(
                [*command, str(folder)], capture_output=True, text=True, check=False
            )
            if done.returncode:
                raise CheckError(f"{' '.join(command)} {folder}: {done.stderr}")
            return documents(done.stdout)
    print(f"neither kubectl nor kustomize is installed to render {folder.name}", file=sys.stderr)
    return None


def check_kubernetes() -> None:
    base = rendered(BASE)
    if base is None:
        listed = yaml.safe_load((BASE / "kustomization.yaml").read_text())["resources"]
        base = [document for name in listed for document in documents((BASE / name).read_text())]
    check_objects(base, GRPC_PROBES)
    check_shipper(base)
    overlay = rendered(TLS_OVERLAY)
    if overlay is not None:
        check_objects(overlay, ADMIN_PROBES)
    secure = rendered(SECURE_OVERLAY)
    if secure is not None:
        check_objects(secure, ADMIN_PROBES, secured=True)
    kafka = rendered(KAFKA_OVERLAY)
    if kafka is not None:
        check_objects(kafka, GRPC_PROBES)
        check_kafka_port(kafka)


def check_kafka_port(objects: list[dict[str, Any]]) -> None:
    """Check that the Kafka overlay was applied, since kustomize ignores a patch that matches
    nothing."""
    found = {(one["kind"], one["metadata"]["name"]) for one in objects if "'kafka'" in str(one)}
    wanted = {("Service", "millstream"), ("NetworkPolicy", "millstream")} | {
        (kind, f"millstream-{role}")
        for kind in ("Service", "StatefulSet")
        for role in ("broker", "coordinator")
    }
    if found != wanted:
        raise CheckError(f"the Kafka port is missing or misplaced in {sorted(found ^ wanted)}")


def check_shipper(base: list[dict[str, Any]]) -> None:
    """Check that the DaemonSet gives the Collector its files and their variables, that it sends to
    the Service of the base manifests, and that it does not read its own output."""
    (workload,) = documents((SHIPPER / "daemon-set.yaml").read_text())
    check_schemas(rendered(SHIPPER) or [workload])
    (container,) = workload["spec"]["template"]["spec"]["containers"]
    kustomization = yaml.safe_load((SHIPPER / "kustomization.yaml").read_text())
    (config_map,) = kustomization["configMapGenerator"]
    if [Path(path).name for path in container["args"][1::2]] != config_map["files"]:
        raise CheckError("the shipper's arguments must name the files of its ConfigMap")
    config = "".join((SHIPPER / name).read_text() for name in config_map["files"])
    variables = {one["name"]: one.get("value") for one in container["env"]}
    if wrong := set(re.findall(r"\$\{env:(\w+)}", config)) ^ set(variables):
        raise CheckError(f"the shipper's variables are missing or unused: {sorted(wrong)}")
    ports = {
        (one["metadata"]["name"], str(port["port"]))
        for one in base
        if one["kind"] == "Service"
        for port in one["spec"]["ports"]
        if port["name"] == "grpc"
    }
    if (variables["BROKER_HOST"], variables["BROKER_PORT"]) not in ports:
        raise CheckError("the shipper must send to the gRPC port of a Service")
    if f"/*_{workload['metadata']['name']}-*/" not in config:
        raise CheckError("the shipper must exclude the log files of its own pods")


def check_schemas(objects: list[dict[str, Any]]) -> None:
    for version in KUBERNETES_VERSIONS:
        for item in objects:
            try:
                kubernetes_validate.validate(item, version, strict=True)
            except kubernetes_validate.ValidationError as error:
                name = f"{item['kind']} {item['metadata']['name']}"
                raise CheckError(f"{name} under Kubernetes {version}: {error}") from None


def check_objects(
    objects: list[dict[str, Any]], probes: dict[str, Any], *, secured: bool = False
) -> None:
    check_schemas(objects)
    workloads = [item for item in objects if item["kind"] == "StatefulSet"]
    policies = {one["metadata"]["name"]: one["spec"]["podManagementPolicy"] for one in workloads}
    if policies != POD_MANAGEMENT:
        raise CheckError(f"the workloads must be {POD_MANAGEMENT}, not {policies}")
    for workload in workloads:
        check_probes(workload, probes)
    check_pods(objects, secured=secured)


def check_pods(objects: list[dict[str, Any]], *, secured: bool) -> None:
    """Check that every container has a valid configuration, has the files that it refers to, sees
    only its own role's private keys, and has enough time to shut down gracefully. If the cluster
    is ``secured``, every node must require credentials and enforce ACLs."""
    manifests = read_manifests(objects)
    links = service_links([("millstream", "10.96.0.10", [("grpc", 9092)])])
    for workload in manifests.sets:
        for pod in workload.pods():
            for kind in ("initContainers", "containers"):
                for container in pod.containers(
                    kind,
                    namespace="logs",
                    address="10.244.0.2",
                    config_maps=manifests.config_maps,
                    links=links,
                ):
                    config = load_config(None, container.environment, {}).config
                    check_secret_files(pod, container, config)
            modes = config.authentication_mode, config.authorization_mode
            if secured and modes != ("required", "enforce"):
                raise CheckError(f"{pod.name}: the security modes are {modes}")
            if pod.grace_s * 1000 < config.shutdown_timeout_ms + STOP_MARGIN_MS:
                raise CheckError(
                    f"{pod.name}: the grace period is too short for shutdown.timeout.ms"
                )


def check_secret_files(pod: Pod, container: Container, config: NodeConfig) -> None:
    mounted = {
        f"{mount.path}/{item['path']}"
        for mount in container.mounts
        for item in pod.volumes[mount.volume].get("secret", {}).get("items", ())
    }
    named = {
        config.tls_certificate_file,
        config.tls_key_file,
        config.tls_ca_file,
        config.admin_token_file,
    } - {""}
    if not named <= mounted:
        raise CheckError(f"{pod.name}/{container.name}: not mounted: {sorted(named - mounted)}")
    workload = pod.name.rpartition("-")[0]
    others = [path for path in mounted if path.endswith(".key") and workload not in path]
    if others:
        raise CheckError(
            f"{pod.name}/{container.name} can read the private keys of another role: {others}"
        )


def check_probes(workload: dict[str, Any], wanted: dict[str, Any]) -> None:
    container = workload["spec"]["template"]["spec"]["containers"][0]
    asked = {
        probe: container[probe].get("grpc") or container[probe].get("httpGet") for probe in wanted
    }
    if asked != wanted:
        raise CheckError(f"{workload['metadata']['name']}: unexpected probes: {asked}")


def check_compose() -> None:
    compose = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    nodes = {name: item for name, item in compose["services"].items() if "environment" in item}
    builders = [name for name, item in nodes.items() if "build" in item]
    if len(builders) != 1:
        raise CheckError(f"compose.yaml: one service must build the image, not {builders}")
    for name, item in nodes.items():
        check_image(f"compose.yaml: {name}", item["image"])
        if name not in builders and item["depends_on"] != builders:
            raise CheckError(f"compose.yaml: {name} must depend on the service that builds")
        load_config(None, item["environment"], {})
        for volume in item["volumes"]:
            if volume.split(":")[0] not in compose["volumes"]:
                raise CheckError(f"compose.yaml: volume {volume} is not declared")
    scraped = yaml.safe_load((DEPLOY / "prometheus" / "prometheus.yml").read_text())
    targets = {
        target.split(":")[0]
        for job in scraped["scrape_configs"]
        for group in job["static_configs"]
        for target in group["targets"]
    }
    if targets != set(nodes):
        raise CheckError(f"prometheus.yml scrapes {targets}, compose.yaml starts {set(nodes)}")


def check_image(where: str, image: str) -> None:
    if image != IMAGE:
        raise CheckError(f"{where} names the image {image}, but this version's is {IMAGE}")


def check_image_names() -> None:
    """The manifests must run the image that the documented commands build."""
    (image,) = yaml.safe_load((BASE / "kustomization.yaml").read_text())["images"]
    check_image("kustomization.yaml", f"{image['newName']}:{image['newTag']}")
    for path in (DEPLOY / "Dockerfile", ROOT / "README.md", *(ROOT / "docs").glob("*.md")):
        for name in re.findall(r"docker (?:build|run) .*?(?<= )(millstream\S*)", path.read_text()):
            check_image(path.name, name)


def check_dockerfile() -> None:
    for line in (DEPLOY / "Dockerfile").read_text().splitlines():
        words = line.split()
        if words[:1] == ["COPY"] and not words[1].startswith("--from"):
            for source in words[1:-1]:
                if not (ROOT / source).exists():
                    raise CheckError(f"Dockerfile copies {source}, which does not exist")


def main() -> int:
    try:
        check_kubernetes()
        check_compose()
        check_dockerfile()
        check_image_names()
    except (CheckError, ValueError) as error:
        print(f"deploy: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
