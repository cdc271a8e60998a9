"""Renders the Helm chart and the Kustomize folders to Kubernetes objects."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
CHART = DEPLOY / "helm" / "millstream"
KUSTOMIZE = DEPLOY / "kubernetes"
NAMESPACE = "logs"
# The oldest version that has every feature of the chart.
KUBERNETES_VERSION = "1.35.0"

Objects = list[dict[str, Any]]


class CheckError(Exception):
    """A file in deploy/ is wrong, or cannot be checked."""


class NotInstalledError(CheckError):
    """A program or a package that a check needs is missing."""

    def skip_or_raise(self) -> None:
        """Report that checks are skipped. In CI, which must run every check, raise CheckError."""
        if os.environ.get("CI"):
            raise CheckError(str(self))
        print(f"deploy: skipping some checks, because {self}", file=sys.stderr)


def documents(text: str) -> Objects:
    """Parse a stream of YAML documents."""
    return [document for document in yaml.load_all(text, yaml.CSafeLoader) if document]


def value_set(name: str) -> Path:
    """The path of one of the chart's example value sets."""
    return CHART / "ci" / f"{name}-values.yaml"


def helm(*arguments: str | Path, kubeconfig: str | Path = os.devnull) -> str:
    """Run Helm, never with the user's own kubeconfig, and return its output. Raises CheckError."""
    if not shutil.which("helm"):
        raise NotInstalledError("helm is not installed (conda-forge: kubernetes-helm)")
    return _run("helm", "--kubeconfig", kubeconfig, *arguments)


def render_chart(*options: str | Path, release: str = "millstream", chart: Path = CHART) -> Objects:
    """Return the objects that ``helm template`` renders with these options. Raises CheckError."""
    fixed = ("--namespace", NAMESPACE, "--kube-version", KUBERNETES_VERSION)
    return documents(helm("template", release, chart, *fixed, *options))


def render_kustomization(folder: Path) -> Objects:
    """Return the objects that Kustomize renders from a folder. Raises CheckError."""
    for command in (("kubectl", "kustomize", "--kubeconfig", os.devnull), ("kustomize", "build")):
        if shutil.which(command[0]):
            return documents(_run(*command, folder))
    raise NotInstalledError("neither kubectl nor kustomize is installed (conda-forge: kustomize)")


def _run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CheckError(f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}")
    return done.stdout
