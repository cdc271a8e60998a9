"""Runs the Helm chart under a real kubelet, as docs/operating/kubernetes.md describes. The tests
share one cluster."""

import json
import os
import shlex
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.kubelet import hungry_worker
from tests.cluster.machines.one_server import section
from tests.cluster.manual import examples
from tests.helm.rendering import NAMESPACE
from tests.releases import LAST_RELEASE
from tests.repository import ROOT
from tests.virtual_machine import writes
from tests.virtual_machine.container_images import ImageArchive
from tests.virtual_machine.guest import TIMEOUT_S
from tests.virtual_machine.kubernetes import running_cluster
from tests.virtual_machine.root_folder import RootFolder, clone, run

PAGE = examples(ROOT / "docs/operating/kubernetes.md")
_, INSTALL, CHECK_HEALTH = section("Kubernetes", PAGE)[0].code.splitlines()
*_, DELETE_DATA = (one.code for one in section("Changing a release", PAGE))
UPGRADE = INSTALL.replace("helm install", "helm upgrade")
SERVICE = f"millstream.{NAMESPACE}.svc:9092"
BACKUP = "file:///backup/cluster"
VALUES = {
    "settings": {
        "raft.election.timeout.ms": 5000,
        "broker.heartbeat.interval.ms": 2000,
        "broker.session.timeout.ms": 30000,
        "replica.lag.time.max.ms": 60000,
        "shutdown.timeout.ms": 70000,
    },
    "provisioning": {"topics": [{"name": "orders", "partitions": 1}]},
    "spread": {"hosts": "preferred"},
}
WITH_BACKUP_VOLUME = {
    "extraVolumes": [{"name": "backup", "persistentVolumeClaim": {"claimName": "backup"}}],
    "extraVolumeMounts": [{"name": "backup", "mountPath": "/backup"}],
}
BACKUP_CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "backup"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


@dataclass(frozen=True)
class Operator:
    """Types commands on the host. The pod ``client`` runs the commands of applications."""

    folder: Path
    kubeconfig: Path

    def run(self, script: str, version: str = "new") -> str:
        """Run a script in the clone of a version."""
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "KUBECONFIG": str(self.kubeconfig),
        }
        return run("bash", "-ec", f"cd {self.folder / version}\n{script}", environment=environment)

    def kubectl(self, arguments: str) -> str:
        return self.run(f"kubectl --namespace {NAMESPACE} {arguments}")

    def helm(self, command: str, values: dict[str, Any], version: str = "new") -> None:
        file = self.folder / "values.json"
        file.write_text(json.dumps(VALUES | values))
        self.run(f"{command} --values {file} --timeout {TIMEOUT_S}s", version)

    def millstream(self, arguments: str) -> str:
        return self.kubectl(f"exec client -- millstream {arguments} -b {SERVICE} --timeout 2m")

    def writing(self) -> AbstractContextManager[list[int]]:
        options = (f"--kubeconfig={self.kubeconfig}", f"--namespace={NAMESPACE}", "--stdin")
        writer = ("python", "-c", writes.WRITER, "orders", os.devnull)
        settings = (f"bootstrap.servers={SERVICE}", f"delivery.timeout.ms={TIMEOUT_S * 1000}")
        return writes.writing(["kubectl", "exec", "client", *options, "--", *writer, *settings])

    def check_nothing_is_lost(self, acknowledged: list[int]) -> None:
        writes.check_nothing_is_lost(self.millstream("consume orders --exit"), acknowledged)

    def replace_pod(self, name: str) -> None:
        self.kubectl(f"delete pod {name}")
        self.kubectl(f"wait --for=create --for=condition=Ready pod/{name} --timeout={TIMEOUT_S}s")

    def pods(self) -> dict[str, Any]:
        """Return the pods of the StatefulSets by their names."""
        selector = "statefulset.kubernetes.io/pod-name"
        listed = json.loads(self.kubectl(f"get pods --selector {selector} --output json"))
        return {pod["metadata"]["name"]: pod for pod in listed["items"]}

    def check_no_container_has_restarted(self) -> None:
        for name, pod in self.pods().items():
            for status in (
                pod["status"]["initContainerStatuses"] + pod["status"]["containerStatuses"]
            ):
                assert status["restartCount"] == 0, (name, status)

    def uninstall(self) -> None:
        self.run(f"helm uninstall millstream --namespace {NAMESPACE} --ignore-not-found")
        self.kubectl("delete jobs --all")
        self.run(DELETE_DATA)
        self.kubectl("delete pods --selector app.kubernetes.io/instance=millstream")


@pytest.fixture(scope="module")
def cluster(
    minimal_debian: RootFolder,
    bootable_debian: RootFolder,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Operator]:
    folder = tmp_path_factory.mktemp("pods")
    images = ImageArchive(minimal_debian, folder / "images")
    for version, commit in {"old": LAST_RELEASE, "new": "HEAD"}.items():
        clone(commit, folder / version)
        image = images.build(folder / version)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECACHEDIR", str(folder / "cache"))
        with running_cluster(bootable_debian.copy(folder / "root"), images, folder) as kubeconfig:
            operator = Operator(folder, kubeconfig)
            operator.run(f"kubectl create namespace {NAMESPACE}")
            operator.kubectl("wait --for=create serviceaccount/default")
            operator.kubectl(f"create --filename - <<< {shlex.quote(json.dumps(BACKUP_CLAIM))}")
            without_token = shlex.quote('{"spec": {"automountServiceAccountToken": false}}')
            operator.kubectl(
                f"run client --image {image} --overrides {without_token} --command sleep infinity"
            )
            yield operator


@pytest.fixture
def operator(cluster: Operator) -> Iterator[Operator]:
    yield cluster
    print(cluster.kubectl("get pods,events"))
    cluster.uninstall()


def test_a_new_release_survives_a_deleted_pod_and_is_restored_in_another_shape(
    operator: Operator,
) -> None:
    operator.helm(INSTALL, WITH_BACKUP_VOLUME)
    operator.run(CHECK_HEALTH)

    [topic] = json.loads(operator.millstream("topic describe orders --format json"))
    leader = f"millstream-node-{topic['partitions'][0]['leaderId'] % 100}"
    with operator.writing() as acknowledged:
        operator.replace_pod(leader)
    operator.check_nothing_is_lost(acknowledged)
    operator.check_no_container_has_restarted()

    operator.kubectl(f"exec millstream-node-0 -- millstream backup {BACKUP} --timeout 2m")
    operator.uninstall()
    # The CPUs that eight pods request would leave none for the provisioning Job.
    restoring = {"shape": "separate", "restore": {"from": BACKUP}, "coordinator": {"replicas": 1}}
    operator.helm(INSTALL, WITH_BACKUP_VOLUME | restoring)
    operator.check_nothing_is_lost(acknowledged)
    operator.check_no_container_has_restarted()


def test_an_upgrade_from_the_last_release_loses_no_acknowledged_record(operator: Operator) -> None:
    operator.helm(INSTALL, {}, version="old")
    before = operator.pods()

    with operator.writing() as acknowledged:
        operator.helm(UPGRADE, {})
    for name, pod in operator.pods().items():
        assert (
            pod["spec"]["containers"][0]["image"] != before[name]["spec"]["containers"][0]["image"]
        )
    operator.check_nothing_is_lost(acknowledged)
    operator.check_no_container_has_restarted()
    operator.run(CHECK_HEALTH)


def test_a_rollback_stops_no_pod_while_another_is_not_ready(operator: Operator) -> None:
    roll_back = f"helm rollback millstream 1 --namespace {NAMESPACE} --timeout {TIMEOUT_S}s"
    without_waiting = UPGRADE.replace(" --wait", "")
    held = {"maintenance": {"holdUpdate": True}, "provisioning": {"topics": []}}
    operator.helm(INSTALL, {})
    operator.helm(without_waiting, held | {"image": {"tag": "missing", "pullPolicy": "Never"}})
    operator.kubectl("delete pod millstream-node-0")

    with pytest.raises(AssertionError, match="millstream-update-check"):
        operator.run(roll_back)
    reason = operator.kubectl("logs job/millstream-update-check")
    assert "other pods are not ready: millstream-node-0." in reason

    operator.run(f"helm rollback millstream 2 --namespace {NAMESPACE} --no-hooks")
    operator.helm(without_waiting, held)
    operator.replace_pod("millstream-node-0")
    operator.run(roll_back)


def test_a_worker_that_exhausts_the_memory_does_not_take_the_broker_with_it(
    operator: Operator,
) -> None:
    operator.helm(INSTALL, WITH_BACKUP_VOLUME | hungry_worker.values("/backup"))
    script = shlex.quote(hungry_worker.script("/backup"))
    hungry_worker.check(operator.kubectl(f"exec millstream-node-0 -- sh -ec {script}"))
    operator.check_no_container_has_restarted()
