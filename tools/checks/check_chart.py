"""Checks the Helm chart with each of its value sets, and compares it with the Kustomize files."""

import json
import os
import re
import sys
import tempfile
import tomllib
from collections.abc import Mapping
from pathlib import Path

import jsonschema
import yaml

from millstream_server.node.config import NodeConfig
from millstream_server.runtime.network.node_name import NodeName, named_node
from tests.cluster.kubelet.certificates import requested_certificates
from tests.helm.pod_rules import check_pods
from tests.helm.rendering import (
    CHART,
    DEPLOY,
    KUBERNETES_VERSION,
    KUSTOMIZE,
    ROOT,
    CheckError,
    NotInstalledError,
    Objects,
    helm,
    render_chart,
    render_kustomization,
)
from tools.checks.drift import differences
from tools.checks.object_schemas import check_schemas

_TLS = "tls.enabled=true,tls.existingSecret=millstream-tls"
# A Kustomize folder, its additional components, and the values that describe the same cluster.
EQUIVALENTS = (
    ("base", (), "shape=separate"),
    ("base", ("components/shared-hosts",), "shape=separate,spread.hosts=preferred"),
    ("overlays/parallel", (), "shape=separate,podManagementPolicy=Parallel"),
    ("overlays/kafka", (), "shape=separate,kafka.enabled=true"),
    ("overlays/prod-3-tls", (), f"shape=separate,{_TLS}"),
    (
        "overlays/prod-3-secure",
        ("components/kafka", "components/prometheus-operator"),
        f"shape=separate,{_TLS},auth.enabled=true,auth.adminTokenSecret=millstream-admin,"
        "kafka.enabled=true,monitoring.podMonitor.enabled=true,monitoring.rules.enabled=true",
    ),
)


def check_version() -> None:
    """The chart has the project's version in the notation of SemVer."""
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    wanted = {"version": re.sub(r"\.?([a-z]+)(\d+)$", r"-\1.\2", version), "appVersion": version}
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    if not wanted.items() <= chart.items():
        raise CheckError(f"Chart.yaml must have {wanted}")


def check_values_schema() -> None:
    """Helm validates the values, but ignores some mistakes in the schema itself."""
    try:
        schema = json.loads((CHART / "values.schema.json").read_text())
        jsonschema.Draft7Validator.check_schema(schema)
    except jsonschema.SchemaError as error:
        raise CheckError(f"values.schema.json: {error.json_path}: {error.message}") from None


def check_copies() -> None:
    """The chart has current copies of the alert rules and the dashboards."""
    originals = [DEPLOY / "prometheus" / "alerts.yml", *(DEPLOY / "grafana").glob("*.json")]
    copies = {path.name: path.read_bytes() for path in (CHART / "files").rglob("*.*")}
    if copies != {path.name: path.read_bytes() for path in originals}:
        raise CheckError("the chart's folder files is stale: run 'make generate'")


def check_value_set(path: Path) -> None:
    helm("lint", "--strict", "--kube-version", KUBERNETES_VERSION, CHART, "--values", path)
    objects = render_chart("--values", path, release="orders")
    try:
        check_schemas(objects)
        check_certificates(objects, check_pods(objects))
    except CheckError as error:
        raise CheckError(f"{path.name}: {error}") from None


def check_certificates(objects: Objects, configs: Mapping[str, NodeConfig]) -> None:
    """If cert-manager issues the certificates, each pod must get one for exactly its own node."""
    named = {
        request.pod: node
        for request in requested_certificates(objects)
        if (node := named_node(request.names))
    }
    wanted = {pod: NodeName(one.cluster_id, one.node_id) for pod, one in configs.items()}
    if named and named != wanted:
        raise CheckError(f"the certificates name the nodes {named} instead of {wanted}")


def check_drift(folder: str, components: tuple[str, ...], values: str) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        overlay = Path(temporary).resolve()
        base, *added = (os.path.relpath(KUSTOMIZE / one, overlay) for one in (folder, *components))
        kustomization = {"resources": [base], "components": added}
        (overlay / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        objects = render_kustomization(overlay)
    if found := differences(objects, render_chart("--set", values)):
        raise CheckError(f"{folder} differs from the chart with {values}:\n{found}")


def main() -> int:
    try:
        check_version()
        check_values_schema()
        check_copies()
        try:
            for path in sorted((CHART / "ci").glob("*-values.yaml")):
                check_value_set(path)
            for equivalent in EQUIVALENTS:
                check_drift(*equivalent)
        except NotInstalledError as error:
            error.skip_or_raise()
    except (CheckError, ValueError) as error:
        print(f"chart: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
