"""Compares the objects of the Helm chart with those of the Kustomize files.

Everything must be equal, except for the differences that ``comparable`` removes.
"""

import difflib
from typing import Any

import yaml

from tests.cluster.kubelet.manifests import read_manifests
from tests.helm.pod_rules import containers_of, started
from tests.helm.rendering import Objects

# Labels and annotations that describe a Helm release.
_OF_A_RELEASE = {
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "helm.sh/chart",
    "checksum/settings",
    "checksum/template",
    "namespace",
}
# These are compared by their effect, which is the configuration and the arguments of each pod.
_SOURCES_OF_SETTINGS = ("env", "envFrom", "command")


def differences(kustomize: Objects, chart: Objects) -> str:
    """A unified diff of the two sets of objects, which is empty if they describe one cluster."""
    old, new = (yaml.dump(comparable(one), Dumper=yaml.CSafeDumper) for one in (kustomize, chart))
    lines = difflib.unified_diff(
        old.splitlines(keepends=True), new.splitlines(keepends=True), "kustomize", "chart", n=6
    )
    return "".join(lines)


def comparable(objects: Objects) -> dict[str, Any]:
    """The objects by kind and name, and the settings and arguments of every container."""
    result = {
        f"{item['kind']} {item['metadata']['name']}": _normalized(item)
        for item in objects
        # Only the chart has a Job, which provisions the cluster.
        if item["kind"] not in ("ConfigMap", "Job")
    }
    manifests = read_manifests(objects)
    for pod in (pod for workload in manifests.sets for pod in workload.pods()):
        formatter, node = containers_of(manifests, pod)
        config, arguments = started(node)
        settings = config.model_dump(mode="json", by_alias=True, exclude_defaults=True)
        # The revision is a hash of the template's text.
        settings["statefulset.revision"] = config.statefulset_revision == pod.revision
        result[f"Pod {pod.name}"] = {
            "arguments": [started(formatter)[1], arguments],
            "settings": settings,
        }
    return result


def _normalized(item: dict[str, Any]) -> dict[str, Any]:
    result: dict[str, Any] = _without_release(item)
    # Kustomize does not add the base's labels to the objects of a component.
    if item["apiVersion"].startswith("monitoring."):
        result["metadata"].pop("labels", None)
    if item["kind"] == "StatefulSet":
        spec = result["spec"]["template"]["spec"]
        (formatter,), (node,) = spec["initContainers"], spec["containers"]
        # The chart also mounts the admin token into the init container.
        formatter["volumeMounts"] = [
            mount for mount in formatter["volumeMounts"] if mount["name"] != "admin-token"
        ]
        for container in (formatter, node):
            for key in _SOURCES_OF_SETTINGS:
                container.pop(key, None)
            container["volumeMounts"].sort(key=lambda mount: mount["name"])
        spec.get("volumes", []).sort(key=lambda volume: volume["name"])
    return result


def _without_release(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            key: _without_release(one) for key, one in value.items() if key not in _OF_A_RELEASE
        }
    return [_without_release(one) for one in value] if isinstance(value, list) else value
