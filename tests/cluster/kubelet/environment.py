"""The environment that a container gets, as the kubelet puts it together. Pure."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

# $$ is a dollar, $(NAME) a reference; everything else stands for itself.
_REFERENCE = re.compile(r"\$(?:(\$)|\(([^)]*)\))")
_LABEL = re.compile(r"metadata\.(labels|annotations)\['(.+)'\]")


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace references to variables; one to an unknown variable stays as it is written."""

    def value(match: re.Match[str]) -> str:
        return "$" if match[1] else variables.get(match[2], match[0])

    return _REFERENCE.sub(value, text)


def service_links(services: Iterable[tuple[str, str, Iterable[tuple[str, int]]]]) -> dict[str, str]:
    """What containers are told of the Services in their namespace: (name, address, [(name of the
    port, port)]), without headless ones. All ports are TCP."""
    links: dict[str, str] = {}
    for service, address, ports in services:
        prefix = service.upper().replace("-", "_")
        links[f"{prefix}_SERVICE_HOST"] = address
        for index, (name, port) in enumerate(ports):
            if index == 0:
                links[f"{prefix}_SERVICE_PORT"] = str(port)
                links[f"{prefix}_PORT"] = f"tcp://{address}:{port}"
            if name:
                links[f"{prefix}_SERVICE_PORT_{name.upper().replace('-', '_')}"] = str(port)
            links |= {
                f"{prefix}_PORT_{port}_TCP": f"tcp://{address}:{port}",
                f"{prefix}_PORT_{port}_TCP_PROTO": "tcp",
                f"{prefix}_PORT_{port}_TCP_PORT": str(port),
                f"{prefix}_PORT_{port}_TCP_ADDR": address,
            }
    return links


def container_environment(
    container: Mapping[str, Any],
    *,
    fields: Mapping[str, Any],
    config_maps: Mapping[str, Mapping[str, str]],
    links: Mapping[str, str],
) -> dict[str, str]:
    """Shared maps first, then the container's own variables in their order, which may refer to
    all before them and to the links; links give way to both. ``fields``: of the pod, by path."""
    own: dict[str, str] = {}
    for source in container.get("envFrom", ()):
        prefix = source.get("prefix", "")
        own |= {
            prefix + name: value
            for name, value in config_maps[source["configMapRef"]["name"]].items()
        }
    for variable in container.get("env", ()):
        if "valueFrom" in variable:
            own[variable["name"]] = _field(variable["valueFrom"]["fieldRef"]["fieldPath"], fields)
        else:
            own[variable["name"]] = expand(variable.get("value", ""), {**links, **own})
    return {**links, **own}


def _field(path: str, fields: Mapping[str, Any]) -> str:
    entry = _LABEL.fullmatch(path)
    # As in Kubernetes, a label that the pod does not have is empty.
    return str(fields[f"metadata.{entry[1]}"].get(entry[2], "") if entry else fields[path])
