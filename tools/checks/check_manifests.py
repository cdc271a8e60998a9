"""Checks the Kustomize files, the Compose file and the Dockerfile, without a cluster or a network.

``check_chart`` also compares the Kustomize files with the Helm chart.
"""

import re
import sys
import tomllib
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from millstream_server.node.config.sources import load_config
from tests.helm.pod_rules import check_pods
from tests.helm.rendering import (
    DEPLOY,
    KUSTOMIZE,
    ROOT,
    CheckError,
    NotInstalledError,
    Objects,
    documents,
    render_kustomization,
)
from tools.checks.object_schemas import check_schemas

BASE = KUSTOMIZE / "base"
SHIPPER = DEPLOY / "shippers" / "otel-collector"
IMAGE = "millstream:" + tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


def check_kubernetes() -> None:
    for folder in (BASE, *sorted((KUSTOMIZE / "overlays").iterdir())):
        objects = render_kustomization(folder)
        check_schemas(objects)
        check_pods(objects)
        if folder == BASE:
            check_shipper(objects)


def check_shipper(base: Objects) -> None:
    """Check that the DaemonSet gives the Collector its files and their variables, that it sends to
    the Service of the base manifests, and that it does not read its own output."""
    (workload,) = documents((SHIPPER / "daemon-set.yaml").read_text())
    check_schemas(render_kustomization(SHIPPER))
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
    sources = DEPLOY / "grafana" / "provisioning" / "datasources" / "millstream.yaml"
    for source in yaml.safe_load(sources.read_text())["datasources"]:
        if urlsplit(source["url"]).hostname not in compose["services"]:
            raise CheckError(f"compose.yaml has no service for Grafana's {source['url']}")


def check_image(where: str, image: str) -> None:
    if image != IMAGE:
        raise CheckError(f"{where} names the image {image}, but this version's is {IMAGE}")


def check_image_names() -> None:
    """The manifests must run the image that the documented commands build."""
    (image,) = yaml.safe_load((BASE / "kustomization.yaml").read_text())["images"]
    check_image("kustomization.yaml", f"{image['newName']}:{image['newTag']}")
    for path in (DEPLOY / "Dockerfile", ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        text = path.read_text().replace("\\\n", "")
        for name in re.findall(r"docker (?:build|run) .*?(?<= )(?<!--name )(millstream\S*)", text):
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
        try:
            check_kubernetes()
        except NotInstalledError as error:
            error.skip_or_raise()
        check_compose()
        check_dockerfile()
        check_image_names()
    except (CheckError, ValueError) as error:
        print(f"deploy: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
