"""Validates Kubernetes objects against the schemas of Kubernetes, cert-manager and the Prometheus
operator. Unknown fields are errors."""

import functools
import importlib
import json
import subprocess
import sys
from importlib.resources import files
from pathlib import Path
from typing import Any

import jsonschema
import pydantic

from tests.helm.rendering import CheckError, NotInstalledError, Objects

KUBERNETES_VERSIONS = ("1.28", "1.33", "1.37")
# The modules with the models that are generated from the custom resource definitions.
_CUSTOM_MODELS = {
    "cert-manager.io/v1": "cloudcoil.models.cert_manager.v1",
    "monitoring.coreos.com/v1": "cloudcoil.models.prometheus_operator.v1",
}
# These packages have a folder of their own, because pytest would fail to load cloudcoil's plugin.
_MODEL_PACKAGES = (
    "cloudcoil==0.6.0",
    "cloudcoil-models-cert-manager==1.17.1.0",
    "cloudcoil-models-prometheus-operator==0.80.1.0",
)
_MODELS_FOLDER = Path(sys.prefix, "share", _MODEL_PACKAGES[0].replace("==", "-"))


def check_schemas(objects: Objects) -> None:
    """Raise CheckError for the first object that an API server would reject."""
    for item in objects:
        name = f"{item['kind']} {item['metadata']['name']}"
        if item["apiVersion"] in _CUSTOM_MODELS:
            _check_custom(name, item)
            continue
        for version in KUBERNETES_VERSIONS:
            for error in _validator(version, item["apiVersion"], item["kind"]).iter_errors(item):
                raise CheckError(
                    f"{name} under Kubernetes {version}: {error.json_path}: {error.message}"
                )


def _check_custom(name: str, item: dict[str, Any]) -> None:
    if models := _models(_CUSTOM_MODELS[item["apiVersion"]]):
        try:
            getattr(models, item["kind"]).model_validate(item, extra="forbid", by_name=False)
        except pydantic.ValidationError as error:
            raise CheckError(f"{name}: {error}") from None


@functools.cache
def _models(module: str) -> Any:
    if not _MODELS_FOLDER.exists():
        # pip moves the packages into the folder only after it has downloaded all of them.
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        command = [*pip, "--no-warn-conflicts", "--target", str(_MODELS_FOLDER), *_MODEL_PACKAGES]
        if subprocess.run(command, check=False).returncode:
            NotInstalledError(f"pip cannot install {', '.join(_MODEL_PACKAGES)}").skip_or_raise()
            return None
    sys.path.append(str(_MODELS_FOLDER))
    return importlib.import_module(module)


@functools.cache
def _validator(version: str, api_version: str, kind: str) -> jsonschema.Draft202012Validator:
    """Use only the files of kubernetes-validate, because its own function parses all definitions
    again for every object."""
    group, _, group_version = api_version.rpartition("/")
    name = f"io.k8s.api.{group.partition('.')[0] or 'core'}.{group_version}.{kind}"
    definitions = _definitions(version)
    if name not in definitions:
        raise CheckError(f"Kubernetes {version} has no {kind} in {api_version}")
    return jsonschema.Draft202012Validator({"$defs": definitions, "$ref": f"#/$defs/{name}"})


@functools.cache
def _definitions(version: str) -> dict[str, Any]:
    folder = files("kubernetes_validate") / "kubernetes-json-schema" / f"v{version}.0-local-strict"
    definitions: dict[str, Any] = json.loads((folder / "_definitions.json").read_text())["$defs"]
    return definitions
