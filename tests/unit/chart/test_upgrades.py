"""The chart looks up the installed release, and rejects changes that would harm its data."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from millstream_server.node.config import NodeConfig
from tests.cluster.kubelet.manifests import read_manifests
from tests.helm.pod_rules import check_pods
from tests.helm.rendering import NAMESPACE, CheckError, render_chart

pytestmark = pytest.mark.slow

TLS = "tls.enabled=true,tls.existingSecret=keys"
AUTH = f"{TLS},auth.enabled=true,auth.adminTokenSecret=admin"
AUDITED = f"{AUTH},auth.authentication=optional,auth.authorization=audit"
EXTERNAL = "external.enabled=true,external.loadBalancer.domain=example.com"
TOPIC = "provisioning.topics[0].name=logs"
RETENTION = r"settings.log\.retention\.ms"
DEFAULT_MS = NodeConfig.model_fields["log_retention_ms"].default

# The resources of the default values, by the path of their API group.
RESOURCES = {
    "/api/v1": {
        "configmaps": "ConfigMap",
        "nodes": "Node",
        "persistentvolumeclaims": "PersistentVolumeClaim",
        "pods": "Pod",
        "secrets": "Secret",
        "services": "Service",
        "serviceaccounts": "ServiceAccount",
    },
    "/apis/apps/v1": {"statefulsets": "StatefulSet"},
    "/apis/batch/v1": {"jobs": "Job"},
    "/apis/policy/v1": {"poddisruptionbudgets": "PodDisruptionBudget"},
    "/apis/networking.k8s.io/v1": {"networkpolicies": "NetworkPolicy"},
}


def responses(objects):
    """The response of an API server with these objects to each path."""
    groups = [path.split("/")[2] for path in RESOURCES if path.startswith("/apis/")]
    found = {
        "/version": {"major": "1", "minor": "35", "gitVersion": "v1.35.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {
            "groups": [
                {"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]}
                for name in groups
            ]
        },
    }
    for path, kinds in RESOURCES.items():
        found[path] = {
            "groupVersion": path.split("/", 2)[2],
            "resources": [
                {"name": name, "kind": kind, "namespaced": kind != "Node"}
                for name, kind in kinds.items()
            ],
        }
        for name, kind in kinds.items():
            items = [item for item in objects if item["kind"] == kind]
            scope = "" if kind == "Node" else f"/namespaces/{NAMESPACE}"
            listing = f"{path}{scope}/{name}"
            found[listing] = {"apiVersion": "v1", "kind": f"{kind}List", "items": items}
            found |= {f"{listing}/{item['metadata']['name']}": item for item in items}
    return found


@pytest.fixture
def render_against(tmp_path, monkeypatch):
    """Renders the chart against an API server that has some objects, and may forbid one path."""
    served = {}
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))

    class Api(BaseHTTPRequestHandler):
        def do_GET(self):
            response = served.get(self.path.partition("?")[0])
            self.send_response(response.get("code", 200) if response else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

    def render(objects, values, *options, release="millstream", forbidden=None):
        served.clear()
        served.update(responses(objects))
        if forbidden:
            served[forbidden] = {"apiVersion": "v1", "kind": "Status", "code": 403}
        options += (
            "--dry-run=server",
            "--disable-openapi-validation",
            "--kubeconfig",
            tmp_path / "kubeconfig",
        )
        return render_chart("--set", values, *options, release=release)

    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        kubeconfig = {
            "current-context": "fake",
            "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
            "clusters": [
                {"name": "fake", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
            ],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield render
        server.shutdown()


@pytest.fixture
def upgrade(render_against):
    """Renders the chart with new values, against an API server with a release of the old ones."""

    def render(before, after, *, release="millstream", deleted_kind=None):
        installed = render_chart("--set", before)
        installed += [
            {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": f"{claim}-{pod.name}"},
            }
            for workload in read_manifests(installed).sets
            for pod in workload.pods()
            for claim in workload.claims
        ]
        kept = [item for item in installed if item["kind"] != deleted_kind]
        return render_against(kept, after, "--is-upgrade", release=release)

    return render


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        ("shape=single", "shape=combined", "belong to the voters 100@millstream-node-0"),
        ("shape=combined", "shape=separate", "shape and the number of metadata nodes"),
        ("shape=separate", "shape=separate,metadata.replicas=5", "number of metadata nodes"),
        ("archive.url=s3://logs", "image.tag=newer", "drop or change archive.url=s3://logs"),
        ("clusterId=old", "clusterId=new", "belong to the cluster old"),
        ("shape=single", "shape=single,fullnameOverride=new", "would start with empty volumes"),
        ("node.replicas=4", "node.replicas=3", "broker decommission"),
        ("tls.enabled=false", "tls.enabled=true", "needs cert-manager"),
        ("tls.enabled=false", TLS, "Create the Secret keys first"),
        (TLS, "maintenance.allowWeakerAuth=true", "Stop the cluster"),
        ("node.storage.size=1Ti", "shape=combined", "cannot shrink"),
        ("shape=combined", "node.storage.size=1Ti,image.tag=newer", "an upgrade of its own"),
        (f"{RETENTION}={DEFAULT_MS + 1}", "image.tag=newer", "drop the setting log.retention.ms"),
        (f"{RETENTION}=7d1h", "image.tag=newer", "drop the setting log.retention.ms=7d1h"),
        (f"node.{RETENTION}=-1", "image.tag=newer", "drop the setting log.retention.ms=-1"),
        ("shape=combined", "node.storage.className=fast", "existing volumes keep their class"),
        ("shape=combined", "node.storage.size=1Ti", "--cascade=orphan"),
    ],
)
def test_a_change_that_would_harm_the_cluster_is_rejected(upgrade, before, after, message):
    with pytest.raises(CheckError, match=message) as raised:
        upgrade(before, after)
    is_last_obstacle = message in ("Stop the cluster", "--cascade=orphan")
    assert ("kubectl delete" in str(raised.value)) == is_last_obstacle


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("node.replicas=3", "node.replicas=4,kafka.enabled=true,image.tag=newer"),
        ("node.replicas=4", "node.replicas=3,maintenance.allowScaleDown=true"),
        ("node.storage.size=1Ti", "node.storage.size=1024Gi"),
        ("shape=separate", "shape=separate,coordinator.replicas=1"),
        (f"{RETENTION}={DEFAULT_MS}", "image.tag=newer"),
        (f"{RETENTION}=-1", f"node.{RETENTION}=1000"),
        (TLS, AUDITED),
        (AUDITED, AUTH),
        (AUTH, f"{AUTH},{EXTERNAL}"),
        (f"{AUTH},{EXTERNAL}", AUTH),
        (f"{TLS},{EXTERNAL}", f"{AUTH},{EXTERNAL}"),
        (AUTH, f"{TLS},maintenance.allowWeakerAuth=true"),
    ],
)
def test_a_safe_change_is_accepted(upgrade, before, after):
    assert upgrade(before, after)


@pytest.mark.parametrize(
    ("before", "after", "change"),
    [
        (AUTH, TLS, "auth.authentication from required to off"),
        (AUDITED, TLS, "auth.authorization from audit to off"),
        (AUTH, f"{AUTH},auth.authentication=optional", "authentication from required to optional"),
        (AUTH, f"{AUTH},auth.authorization=audit", "auth.authorization from enforce to audit"),
        (TLS, f"{TLS},tls.clientAuth=optional", "tls.clientAuth from required to optional"),
        (
            f"{AUTH},{EXTERNAL}",
            f"{AUTH},{EXTERNAL},external.authentication=optional",
            "external.authentication from required to optional",
        ),
        (
            f"{TLS},{EXTERNAL}",
            f"{TLS},{EXTERNAL},external.tls.enabled=false,external.allowInsecure=true",
            "external.tls.clientAuth from required to off",
        ),
    ],
)
def test_an_upgrade_that_weakens_auth_is_rejected(upgrade, before, after, change):
    with pytest.raises(CheckError, match=rf"(?s){change}.*maintenance\.allowWeakerAuth=true"):
        upgrade(before, after)


@pytest.mark.parametrize(
    ("before", "message"),
    [
        (AUTH, "auth.authentication from required to off"),
        ("node.replicas=11", "from 11 to 3 brokers"),
        ("node.storage.className=fast", "existing volumes keep their class"),
        (f"{RETENTION}=-1", "drop the setting"),
    ],
)
def test_a_forgotten_value_is_rejected_after_the_stateful_sets_were_deleted(
    upgrade, before, message
):
    with pytest.raises(CheckError, match=message):
        upgrade(before, "node.storage.size=1Ti", deleted_kind="StatefulSet")


def test_another_release_in_the_namespace_may_have_another_shape(upgrade):
    assert upgrade("shape=single", "shape=separate", release="other")


def test_a_hook_checks_the_pods_before_a_rollback_and_on_request_before_an_upgrade(upgrade):
    def hooks(objects):
        return [
            (job["metadata"]["annotations"]["helm.sh/hook"], len(container["args"]) - 1)
            for job in objects
            if job["kind"] == "Job"
            for container in job["spec"]["template"]["spec"]["containers"]
        ]

    assert hooks(upgrade("", "")) == [("pre-rollback", 1)]
    assert hooks(upgrade("", "maintenance.holdUpdate=true")) == []
    assert hooks(render_chart()) == []
    for_argo = "preUpgradeCheck=true,shape=separate,podManagementPolicy=Parallel"
    assert hooks(render_chart("--set", for_argo)) == [("pre-rollback,pre-upgrade", 3)]


def policies(objects):
    return {each.name: each.parallel for each in read_manifests(objects).sets}


def test_only_a_new_statefulset_gets_the_policy_parallel(upgrade):
    """Without an API server, the chart must assume that the StatefulSets exist."""
    ordered = policies(render_chart("--set", "shape=separate"))
    assert [name for name, is_parallel in ordered.items() if is_parallel] == ["millstream-metadata"]
    assert policies(upgrade("shape=separate", "shape=separate")) == ordered
    parallel = upgrade("shape=separate,podManagementPolicy=Parallel", "shape=separate")
    assert all(policies(parallel).values())
    assert all(policies(upgrade("shape=separate", "shape=separate", release="new")).values())


def provisioning(objects):
    """Return the Job that applies the declaration, its last argument, and the declaration."""
    found = {
        item["kind"]: item
        for item in objects
        if item["metadata"]["name"].startswith("millstream-provisioning")
    }
    [container] = found["Job"]["spec"]["template"]["spec"]["containers"]
    [argument] = [word for word in container["args"] if word == "--yes" or "confirm" in word]
    return found["Job"], argument, json.loads(found["ConfigMap"]["data"]["declaration.json"])


def confirmation(objects):
    """Return the value that the Job's error names, or None if the Job has a confirmation."""
    argument = provisioning(objects)[1]
    return None if argument == "--yes" else argument.partition(" --set ")[2]


def test_a_value_confirms_exactly_one_upgrade(upgrade):
    confirmed = f"{TOPIC},{confirmation(upgrade('', TOPIC))}"
    assert confirmation(upgrade(TOPIC, confirmed)) is None
    assert confirmation(upgrade(TOPIC, f"{confirmed},provisioning.topics[0].partitions=2"))
    next_value = confirmation(upgrade(confirmed, confirmed))
    assert next_value
    assert confirmation(upgrade(confirmed, f"{TOPIC},{next_value}")) is None


def test_a_rollback_never_runs_a_confirmed_job(upgrade):
    values = f"{TOPIC},provisioning.hook=false"
    job, *_ = provisioning(upgrade(values, f"{values},{confirmation(upgrade('', values))}"))
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "post-install,post-upgrade"


def test_the_job_revokes_the_grants_of_the_last_removed_entry(upgrade):
    entry = "provisioning.acls[0]"
    granted = f"{AUTH},{entry}.user=ann,{entry}.operations={{describe}},{entry}.cluster=true"
    removed = upgrade(granted, AUTH)
    assert provisioning(removed)[2] == {"source": "helm", "topics": [], "users": [], "acls": []}
    assert confirmation(upgrade(AUTH, f"{AUTH},{confirmation(removed)}")) is None


def test_without_entries_the_job_runs_only_if_helm_cannot_see_the_release(render_against):
    assert "provisioning" not in json.dumps([each["metadata"] for each in render_against([], AUTH)])
    _, _, declaration = provisioning(render_chart("--set", AUTH))
    assert declaration == {"source": "helm", "topics": [], "users": [], "acls": []}


def test_repeating_a_failed_upgrade_does_not_skip_its_revocations(upgrade):
    # The ConfigMap no longer has the ACLs, although the failed Job has revoked nothing.
    without_acls = f"{AUTH},{TOPIC}"
    assert provisioning(upgrade(without_acls, AUTH))[2]["source"] == "helm"


def host_spreads(objects):
    """Return how the pods of each component are spread over hosts."""
    modes = {}
    for item in objects:
        if item["kind"] == "StatefulSet":
            spec = item["spec"]["template"]["spec"]
            mode = "preferred" if "topologySpreadConstraints" in spec else "none"
            component = item["metadata"]["name"].rpartition("-")[2]
            modes[component] = "required" if "affinity" in spec else mode
    return modes


def host(labels=None, **spec):
    metadata = {"name": "host", "labels": labels or {}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}


def test_a_new_installation_puts_voters_and_replicas_on_different_hosts(render_against):
    wanted = {"metadata": "required", "broker": "required", "coordinator": "preferred"}
    assert host_spreads(render_against([host()] * 3, "shape=separate")) == wanted
    assert host_spreads(render_chart()) == {"node": "required"}


TAINTED = host(taints=[{"key": "role", "value": "control", "effect": "NoSchedule"}])


@pytest.mark.parametrize(
    ("third_host", "values"),
    [(TAINTED, ""), (host(unschedulable=True), ""), (host(), "nodeSelector.disk=fast")],
)
def test_a_new_installation_on_too_few_hosts_says_what_to_set(render_against, third_host, values):
    with pytest.raises(CheckError, match=r"only 2 can run them.*spread\.hosts=preferred"):
        render_against([host({"disk": "fast"})] * 2 + [third_host], values)


@pytest.mark.parametrize(
    "values",
    [
        "shape=single",
        "spread.hosts=preferred",
        "spread.hosts=required",
        "tolerations[0].key=role,tolerations[0].value=control",
        "tolerations[0].operator=Exists",
    ],
)
def test_a_new_installation_on_few_hosts_works_with_a_choice(render_against, values):
    assert render_against([TAINTED] * 3, values)


def test_an_installer_who_may_not_list_hosts_learns_what_to_set(render_against):
    with pytest.raises(CheckError, match=r"list nodes, set spread\.hosts=required"):
        render_against([], "", forbidden="/api/v1/nodes")
    assert render_against([], "spread.hosts=required", forbidden="/api/v1/nodes")


@pytest.mark.parametrize("deleted_kind", [None, "StatefulSet"])
@pytest.mark.parametrize("mode", ["none", "preferred", "required"])
def test_an_upgrade_keeps_its_placement(upgrade, mode, deleted_kind):
    upgraded = upgrade(f"spread.hosts={mode}", "image.tag=newer", deleted_kind=deleted_kind)
    assert host_spreads(upgraded) == {"node": mode}


def test_a_release_that_recorded_no_placement_keeps_it_on_one_host(render_against):
    for mode, kinds in (("required", ("ConfigMap", "StatefulSet")), ("preferred", ("ConfigMap",))):
        kept = [
            one for one in render_chart("--set", f"spread.hosts={mode}") if one["kind"] in kinds
        ]
        for item in kept:
            item["metadata"]["annotations"] = {
                "meta.helm.sh/release-name": "millstream",
                "meta.helm.sh/release-namespace": NAMESPACE,
            }
        assert host_spreads(render_against([*kept, host()], "")) == {"node": mode}


MASK = "provisioning.policies[0].name=a,provisioning.policies[0].topics=logs"
MASK += ",provisioning.policies[0].mask[0]=jwt"


@pytest.mark.parametrize(
    ("before", "after", "awaits"), [(MASK, MASK, True), (TOPIC, MASK, False), (MASK, TOPIC, False)]
)
def test_only_a_release_that_began_with_policies_waits_for_them(upgrade, before, after, awaits):
    configs = check_pods(upgrade(before, after)).values()
    assert {config.policies_await_enable for config in configs} == {awaits}
