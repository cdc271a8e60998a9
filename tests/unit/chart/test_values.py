"""The effects of the chart's values, and the errors for values that cannot work."""

import json
import re
import shlex
import shutil

import pytest
import yaml

from millstream import Policy
from millstream_server.cli.commands.declarative.declaration import parse_declaration
from tests.cluster.kubelet.certificates import requested_certificates
from tests.cluster.kubelet.manifests import read_manifests, secret_sources
from tests.helm.pod_rules import check_pods, containers_of, started
from tests.helm.rendering import CHART, DEPLOY, ROOT, CheckError, helm, render_chart, value_set

pytestmark = pytest.mark.slow

AUTH = "auth.enabled=true,auth.adminTokenSecret=admin"
BALANCED = "external.enabled=true,external.loadBalancer.domain=example.com"
NODE_PORT = "external.enabled=true,external.type=NodePort"
TOPIC = "provisioning.topics[0].name=logs"
USER = "provisioning.users[0].name=ann,provisioning.users[0].passwordSecret"
FIRST_POLICY = "provisioning.policies[0]"
POLICY = f"{FIRST_POLICY}.name=a,{FIRST_POLICY}.topics=@logs"
FIRST_RULE = "provisioning.alerts.rules[0]"
RULE = f"{FIRST_RULE}.name=a,{FIRST_RULE}.topics=logs"
HOOK = "provisioning.alerts.destinations[0]"
TEMPLATE_HOOK = f"{HOOK}.name=a,{HOOK}.kind=template,{HOOK}.urlSecret=a"
PLAIN_NODE_PORT = f"{NODE_PORT},external.tls.enabled=false,external.allowInsecure=true"


def of_kind(objects, kind):
    return {item["metadata"]["name"]: item for item in objects if item["kind"] == kind}


def templates(values):
    workloads = of_kind(render_chart("--set", values), "StatefulSet")
    return {name: item["spec"]["template"] for name, item in workloads.items()}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (f"{USER}=ann", "no effect without auth.enabled"),
        (f"{USER}=Hunter2!", "not the password itself"),
        (f"{HOOK}.name=a,{HOOK}.kind=slack,{HOOK}.urlSecret=https://a", "not the url itself"),
        ("syslog.enabled=true,tls.enabled=true", "Set syslog.user"),
        ("syslog.enabled=true,syslog.tls=true", "syslog.tls needs"),
        ("syslog.enabled=true,syslog.type=LoadBalancer", "syslog.sourceRanges"),
        ("extraEnv[0].name=MILLSTREAM_AUTHENTICATION__MODE", "Remove it from extraEnv"),
        ("tls.existingSecret=keys", "without tls.enabled"),
        ("auth.adminTokenSecret=admin", "without auth.enabled"),
        (f"{AUTH},auth.allowPlaintextCredentials=true", "nodes must identify each other"),
        (f"{BALANCED},external.tls.enabled=false", "external.allowInsecure"),
        (f"tls.enabled=true,{BALANCED},external.tls.clientAuth=optional", "external.allowInsecure"),
        (f"tls.enabled=true,{BALANCED},external.authentication=required", "needs auth.enabled"),
        (f"tls.enabled=true,{AUTH},{BALANCED},external.authentication=off", "ACLs apply"),
        (
            f"{TEMPLATE_HOOK},{HOOK}.headers[0].name=A,{HOOK}.headers[0].valueSecret=Bearer a",
            "not the value itself",
        ),
    ],
)
def test_values_that_would_expose_the_cluster_or_a_secret_are_rejected(values, message):
    with pytest.raises(CheckError) as raised:
        render_chart("--set", values)
    assert message in str(raised.value).partition("\n")[2]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("replicaCount=3", "replicaCount"),
        ("enabled=false", "condition: millstream.enabled"),
        (f"{TOPIC},provisioning.topics[1].name=logs", "declares logs more than once"),
        (f"{TOPIC},provisioning.topics[0].replicationFactor=4", "the number of brokers"),
        (f"{TOPIC},provisioning.topics[0].settings.retention.ms=1", "Escape the dots"),
        (f"{TOPIC},tls.enabled=true,auth.enabled=true,auth.superUsers={{User:a}}", "admin token"),
        (RULE, "exactly one of above, below, silence, newPattern, lag"),
        (f"{RULE},{FIRST_RULE}.backlog=0,{FIRST_RULE}.watch=stuck", "exactly one of above"),
        (f"{FIRST_RULE}.name=a,{FIRST_RULE}.above=1", "needs topics"),
        ("provisioning.parsers[0].name=a", "exactly one of pattern, regex"),
        (POLICY, "exactly one action"),
        (f"{POLICY},{FIRST_POLICY}.drop=true,{FIRST_POLICY}.mask=email", "exactly one action"),
        (f"{POLICY},{FIRST_POLICY}.drop=true,{FIRST_POLICY}.hash=true", "cannot have hash"),
        (f"{POLICY},{FIRST_POLICY}.sample=100%", "sample"),
        (f"{FIRST_POLICY}.name=a,{FIRST_POLICY}.drop=true", "topics"),
        (f"{HOOK}.name=a,{HOOK}.kind=slack", "exactly one of urlSecret and url"),
        (f"{HOOK}.name=a,{HOOK}.kind=email,{HOOK}.urlSecret=a", "needs recipients and a sender"),
        (TEMPLATE_HOOK, "needs a body"),
        (f"{TEMPLATE_HOOK},{HOOK}.headers[0].name=A", "exactly one of valueSecret and value"),
        ("tls.enable=true", "enable"),
        ("syslog.user=syslog", "without syslog.enabled"),
        ("shape=separate,coordinator.storage.size=1Gi", "storage"),
        ("shape=separate,metadata.replicas=2", "replicas"),
        ("settings.log.retention.ms=1", r"--set 'settings.log\.retention\.ms=VALUE'"),
        ("node.settings.search.workers=1", r"--set 'node.settings.search\.workers=VALUE'"),
        ("settings.LOG_FORMAT=json", "lowercase words with dots"),
        ("node.storage.size=1.5Ti", "such as 1536Gi"),
        ("node.storage.size=500", "a whole number with the unit"),
        ("node.resources.limits.memory=4GB", "Write a Kubernetes quantity"),
        ("node.resources.requests.memory=4.5Gi", "request of 4.5Gi is above the limit of 4Gi"),
        ("node.resources.limits.cpu=0.2", "request of 250m is above the limit of 0.2"),
        ("image.repository=host:5000/millstream:0.3.0", "image.repository=host:5000/millstream,"),
        ("image.repository=millstream@sha256:00", "image.repository=millstream,"),
        ("external.loadBalancer.domain=example.com", "domain has no effect without external.en"),
        ("external.type=NodePort", "type has no effect without external.enabled"),
        (f"{PLAIN_NODE_PORT},external.nodePort.first=32766", "between 30000 and 32761"),
        (f"{PLAIN_NODE_PORT},external.nodePort.first=29999", "between 30000 and 32761"),
        (
            f"{PLAIN_NODE_PORT},shape=separate,kafka.enabled=true,external.nodePort.first=32665",
            "node ports 32665 to 32768",
        ),
        (f"{PLAIN_NODE_PORT},external.nodePort.host=192.0.2.256", "nor an IPv4 address"),
        ("external.enabled=true,external.loadBalancer.domain=192.0.2.7", "must be a DNS domain"),
        ("clusterId=Upper_Case", "clusterId"),
        ("broker.replicas=5", "values under broker have no effect in the shape combined"),
        ("shape=single,node.replicas=3", "single has one pod"),
        ("node.replicas=2", "at least three pods"),
        (r"node.settings.node\.id=7", "derives the setting node.id"),
        (r"settings.shutdown\.timeout\.ms=200000", "GracePeriodSeconds must be at least 215"),
        (r"shape=single,settings.default\.replication\.factor=3", "number of brokers"),
        ("tls.enabled=true,tls.existingSecret=a,tls.certManager.issuerRef.name=b", "either"),
        ("tls.enabled=true,tls.certManager.duration=24h", "renewBefore must be shorter"),
        ("tls.enabled=true,auth.enabled=true", "needs an administrator"),
        (f"{AUTH},auth.clusterSecret=cluster", "inside Kubernetes cannot log in"),
        ("tls.enabled=true,external.enabled=true", "Set external.loadBalancer.domain"),
        (f"tls.enabled=true,{NODE_PORT}", "Set external.nodePort.host"),
        (BALANCED, "needs a certificate"),
        ("maintenance.replaceLostDisk=millstream-node-3", "one of several metadata nodes"),
    ],
)
def test_values_that_cannot_work_are_rejected_with_the_reason(values, message):
    with pytest.raises(CheckError) as raised:
        render_chart("--set", values)
    assert message in str(raised.value).partition("\n")[2]


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ("auth: {enabled: true, authorization: off}", 'Write "off" in quotes'),
        ("external: {enabled: true, authentication: off}", 'Write "off" in quotes'),
        ("auth: {enabled: true, authentication: off}", "set auth.enabled=false"),
        ("spread: {hosts: off}", "preferred"),
    ],
)
def test_an_unquoted_off_is_rejected_with_a_remedy(tmp_path, text, remedy):
    (tmp_path / "values.yaml").write_text(text)
    with pytest.raises(CheckError, match=remedy):
        render_chart("--values", tmp_path / "values.yaml")


@pytest.mark.parametrize(
    ("name", "secret"),
    [
        ("clusterSecret", "0123456789abcdef" * 4),
        ("clusterSecret", "Ab+/" * 11),
        ("adminTokenSecret", "123e4567-e89b-42d3-a456-426614174000"),
    ],
)
def test_a_secret_in_place_of_its_name_is_rejected_and_not_printed(name, secret):
    with pytest.raises(CheckError, match=f"auth.{name} takes the name of a Secret") as raised:
        render_chart("--set", f"auth.{name}={secret}")
    assert secret not in str(raised.value).partition("\n")[2]


def test_the_image_repository_may_have_the_port_of_a_registry():
    [template] = templates("image.repository=host:5000/millstream,image.tag=new").values()
    assert template["spec"]["containers"][0]["image"] == "host:5000/millstream:new"


@pytest.mark.parametrize(
    ("given", "requests", "limits"),
    [
        ("limits.memory=8Gi", {"cpu": "250m", "memory": "1Gi"}, {"memory": "8Gi"}),
        ("requests.cpu=2", {"cpu": 2, "memory": "1Gi"}, {"memory": "4Gi"}),
        ("limits.memory=", {"cpu": "250m", "memory": "1Gi"}, {}),
    ],
)
def test_a_request_or_limit_replaces_only_its_own_default(given, requests, limits):
    [template] = templates(f"node.resources.{given}").values()
    resources = template["spec"]["containers"][0]["resources"]
    assert resources == {"requests": requests, "limits": limits}


@pytest.mark.parametrize(
    ("values", "highest"),
    [
        ("external.nodePort.first=32761", 32767),
        ("external.nodePort.first=40000,external.nodePort.allowedRange=40000-41000", 40006),
    ],
)
def test_node_ports_may_use_the_whole_allowed_range(values, highest):
    services = read_manifests(render_chart("--set", f"{PLAIN_NODE_PORT},{values}")).services
    assert max(port for service in services for port in service.node_ports) == highest


def test_an_ip_address_is_not_a_dns_name_in_the_certificates():
    values = f"tls.enabled=true,{NODE_PORT},external.nodePort.host=192.0.2.7"
    objects = render_chart("--set", f"{values},tls.certManager.extraDnsNames={{192.0.2.8}}")
    certificates = of_kind(objects, "Certificate")
    for pod, config in check_pods(objects).items():
        spec = certificates[pod]["spec"]
        assert ",EXTERNAL://192.0.2.7:" in config.advertised_listeners
        assert spec["ipAddresses"] == ["192.0.2.7", "192.0.2.8"]
        assert not set(spec["ipAddresses"]) & set(spec["dnsNames"])


def test_zones_as_racks_need_a_kubernetes_that_labels_pods_with_their_zone():
    with pytest.raises(CheckError, match=r"needs Kubernetes 1\.35"):
        helm("template", CHART, "--kube-version", "1.34.0", "--set", "spread.zoneAsRack=true")


@pytest.mark.parametrize("release", ["7", "true", "logs.eu", "a" * 53])
def test_any_release_name_gives_valid_object_names(release):
    objects = render_chart("--values", value_set("external-only-tls"), release=release)
    for name in of_kind(objects, "Service"):
        assert re.fullmatch("[a-z][a-z0-9-]{0,61}[a-z0-9]", name)
    # Kubernetes appends a hash of 11 characters to this name in a label of at most 63.
    assert max(map(len, of_kind(objects, "StatefulSet"))) <= 52
    assert {item["metadata"]["labels"]["app.kubernetes.io/instance"] for item in objects} == {
        release
    }


def test_two_releases_in_a_namespace_share_no_object_and_no_pod():
    first, second = (render_chart(release="a" * 52 + last) for last in "12")
    assert not {one["metadata"]["name"] for one in first} & {
        one["metadata"]["name"] for one in second
    }
    pod = read_manifests(second).sets[0].pod(0)
    assert not any(service.selects(pod) for service in read_manifests(first).services)


def test_settings_reach_the_nodes_unchanged(tmp_path):
    rules = "RULE:CN=$(POD_NAME)(.*)$$/$1/"
    values = {
        "shape": "separate",
        "settings": {"log.retention.ms": 2_592_000_000, "reflection.enable": False},
        "broker": {"settings": {"log.retention.ms": -1, "tls.principal.mapping.rules": rules}},
    }
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    configs = check_pods(render_chart("--values", tmp_path / "values.yaml"))
    broker, metadata = configs["millstream-broker-0"], configs["millstream-metadata-0"]
    assert (metadata.log_retention_ms, broker.log_retention_ms) == (2_592_000_000, -1)
    assert not broker.reflection_enable
    assert broker.tls_principal_mapping_rules == rules


@pytest.mark.parametrize("shape", ["combined", "separate"])
def test_a_new_topic_needs_three_brokers_even_if_fewer_have_started(shape):
    configs = check_pods(render_chart("--set", f"shape={shape}"))
    assert {config.default_replication_factor for config in configs.values()} == {3}


def test_a_changed_setting_restarts_only_the_pods_that_get_it():
    before = templates("shape=separate")
    after = templates(r"shape=separate,broker.settings.search\.workers=1")
    assert [name for name in before if before[name] != after[name]] == ["millstream-broker"]


def test_nodes_can_get_the_cluster_secret_before_authentication_is_turned_on():
    config = check_pods(render_chart("--set", "auth.clusterSecret=cluster"))["millstream-node-0"]
    assert config.cluster_secret_file
    assert config.authentication_mode == "off"


def test_further_combined_nodes_are_no_voters_and_restart_no_pod():
    configs = check_pods(render_chart("--set", "node.replicas=11"))
    assert [one.node_id for one in configs.values() if "metadata" in one.process_roles] == [
        *configs["millstream-node-10"].voters
    ]
    assert configs["millstream-node-3"].process_roles == ("broker", "coordinator")
    assert len({one.node_id for one in configs.values()}) == 11
    assert templates("node.replicas=11") == templates("node.replicas=3")


def test_only_the_named_pod_may_replace_its_disk_and_no_pod_restarts():
    values = "maintenance.replaceLostDisk=millstream-node-1"
    manifests = read_manifests(render_chart("--set", values))
    arguments = [started(containers_of(manifests, pod)[0])[1] for pod in manifests.sets[0].pods()]
    assert ["--replace-lost-disk" in words for words in arguments] == [False, True, False]
    assert templates(values) == templates("shape=combined")


@pytest.mark.parametrize("exposure", [BALANCED, f"{NODE_PORT},external.nodePort.host=example.com"])
def test_each_pod_advertises_its_own_service_by_a_name_in_its_certificate(exposure):
    objects = render_chart(
        "--set", f"shape=separate,tls.enabled=true,kafka.enabled=true,{exposure}"
    )
    manifests = read_manifests(objects)
    configs = check_pods(objects)
    names = {one.pod: one.names for one in requested_certificates(objects)}
    services = {service.name: service for service in manifests.services}
    pods = [pod for workload in manifests.sets[1:] for pod in workload.pods()]
    for pod in pods:
        service, config = services[f"{pod.name}-external"], configs[pod.name]
        assert [other for other in pods if service.selects(other)] == [pod]
        host = service.external_name or "example.com"
        grpc, kafka = service.node_ports or [port for _, port, _ in service.ports]
        assert config.advertised_listeners.endswith(f",EXTERNAL://{host}:{grpc}")
        assert config.kafka_advertised_listener.endswith(f",EXTERNAL://{host}:{kafka}")
        assert host in names[pod.name]
    node_ports = [port for service in manifests.services for port in service.node_ports]
    assert len(node_ports) == len(set(node_ports))


def test_required_spreading_keeps_the_given_anti_affinity():
    [workload] = of_kind(render_chart("--values", value_set("customized")), "StatefulSet").values()
    affinity = workload["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"]
    given, own = affinity["requiredDuringSchedulingIgnoredDuringExecution"]
    assert given["labelSelector"] == {"matchLabels": {"app": "database"}}
    assert own["labelSelector"] == workload["spec"]["selector"]


def test_the_admin_port_admits_only_the_nodes_and_labelled_namespaces():
    rules = of_kind(render_chart(), "NetworkPolicy")["millstream"]["spec"]["ingress"]
    [(own, labelled)] = [rule["from"] for rule in rules if {"port": "admin"} in rule["ports"]]
    assert own["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "millstream"
    assert labelled == {"namespaceSelector": {"matchLabels": {"millstream-scraper": "true"}}}


def test_the_examples_in_the_manual_work(tmp_path):
    page = (ROOT / "docs/operating/kubernetes.md").read_text().replace("\\\n", "")
    commands = re.findall(r"^helm install millstream deploy/helm/millstream (.*)", page, re.M)
    examples = re.findall(r"^```yaml\n(.*?)^```", page, re.M | re.S)
    assert commands
    assert examples
    for options in commands:
        assert "millstream-node-0" in check_pods(render_chart(*shlex.split(options)))
    for example in examples:
        (tmp_path / "values.yaml").write_text(example)
        assert check_pods(render_chart("--values", tmp_path / "values.yaml"))


def test_a_tag_may_be_a_whole_number_but_no_fraction():
    for option in ("--set", "--set-json"):
        assert "image: millstream:1234567\n" in helm("template", CHART, option, "image.tag=1234567")
    with pytest.raises(CheckError, match="Write the tag in quotes"):
        render_chart("--set-json", "image.tag=1.10")


def test_a_copy_of_the_chart_renders_the_same_objects_as_a_subchart(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts" / "millstream", symlinks=True)
    dependency = {"name": "millstream", "version": ">=0.0.0-0", "condition": "millstream.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    values = yaml.safe_load(value_set("customized").read_text()) | {"enabled": True}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    (tmp_path / "values.yaml").write_text(yaml.safe_dump({"millstream": values}))
    assert render_chart(chart=tmp_path) == render_chart("--values", value_set("customized"))
    assert not render_chart("--set", "millstream.enabled=false", chart=tmp_path)


def test_the_pod_monitor_leaves_the_label_cluster_to_prometheus():
    objects = render_chart("--set", "monitoring.podMonitor.enabled=true")
    [endpoint] = of_kind(objects, "PodMonitor")["millstream"]["spec"]["podMetricsEndpoints"]
    assert [rule["targetLabel"] for rule in endpoint["relabelings"]] == ["millstream_cluster"]


def test_declaring_a_topic_restarts_no_pod():
    assert templates(f"tls.enabled=true,{TOPIC}") == templates("tls.enabled=true")


def test_the_job_gets_a_required_client_certificate_but_no_key_of_a_node():
    values = f"{TOPIC},tls.enabled=true,tls.existingSecret=keys"
    [job] = read_manifests(render_chart("--set", values)).jobs
    [(_, items)] = secret_sources(job.volumes["provisioning"])
    assert [item["key"] for item in items] == ["ca.crt", "provisioning.crt", "provisioning.key"]


def test_the_job_applies_alerts_with_urls_from_secrets(tmp_path):
    hook = f"{HOOK}.name=a,{HOOK}.kind=slack,{HOOK}.urlSecret=hook"
    objects = render_chart("--set", f"{RULE},provisioning.alerts.rules[0].above=0,{hook}")
    [job] = read_manifests(objects).jobs
    [(secret, [item])] = secret_sources(job.volumes["provisioning"])
    (tmp_path / item["path"]).write_text("the URL")
    text = of_kind(objects, "ConfigMap")["millstream-provisioning"]["data"]["declaration.json"]
    [rule], [destination] = parse_declaration(text.encode(), "").alerts.resolved(tmp_path)
    assert (secret, item["key"], destination.url, rule.above) == ("hook", "url", "the URL", 0)


def test_the_job_applies_the_delays_of_rules_and_the_settings_of_destinations(tmp_path):
    (tmp_path / "values.yaml").write_text("""
provisioning:
  alerts:
    rules: [{name: a, topics: logs, above: 1, for: 2m, keepFiring: 10m, remind: 0}]
    destinations:
    - {name: mail, kind: email, urlSecret: smtp, recipients: [a@b.test], sender: c@b.test}
    - name: own
      kind: template
      urlSecret: hook
      body: "{{summary}}"
      contentType: text/plain
      headers: [{name: Title, value: Alert}, {name: Authorization, valueSecret: token}]
""")
    objects = render_chart("--values", str(tmp_path / "values.yaml"))
    [job] = read_manifests(objects).jobs
    for secret, [item] in secret_sources(job.volumes["provisioning"]):
        (tmp_path / item["path"]).write_text(f"{item['key']} of {secret}")
    text = of_kind(objects, "ConfigMap")["millstream-provisioning"]["data"]["declaration.json"]
    [rule], [mail, own] = parse_declaration(text.encode(), "").alerts.resolved(tmp_path)
    assert (rule.for_ms, rule.keep_firing_ms, rule.remind_ms) == (120_000, 600_000, 0)
    assert (mail.url, mail.recipients, mail.sender) == ("url of smtp", ("a@b.test",), "c@b.test")
    assert (own.url, own.body_template, own.content_type) == (
        "url of hook",
        "{{summary}}",
        "text/plain",
    )
    assert own.headers == {"Title": "Alert", "Authorization": "value of token"}


def test_the_job_applies_parsers():
    keys = ("name=a", "pattern=<level>|<message>", "levels.E=error")
    objects = render_chart("--set", ",".join(f"provisioning.parsers[0].{key}" for key in keys))
    text = of_kind(objects, "ConfigMap")["millstream-provisioning"]["data"]["declaration.json"]
    [parser] = parse_declaration(text.encode(), "").parsers
    assert (parser.pattern, parser.levels) == ("<level>|<message>", {"E": "error"})


def test_the_job_applies_policies():
    policies = [
        {
            "name": "a",
            "topics": "@logs",
            "mask": ["jwt"],
            "regexes": r"pin=(\d{4,6})",
            "hash": True,
        },
        {"name": "b", "topics": ["logs.*"], "where": "level=info", "sample": "0.5%"},
    ]
    objects = render_chart("--set-json", f"provisioning.policies={json.dumps(policies)}")
    text = of_kind(objects, "ConfigMap")["millstream-provisioning"]["data"]["declaration.json"]
    assert [policy.resolved() for policy in parse_declaration(text.encode(), "").policies] == [
        Policy("a", "@logs", mask="jwt", mask_regexes=r"pin=(\d{4,6})", hash=True),
        Policy("b", "logs.*", where="level=info", sample=0.005),
    ]


def test_notifications_link_to_the_first_origin_of_the_console():
    [template] = templates("console.enabled=true,console.origins={https://a,https://b}").values()
    variable = {"name": "MILLSTREAM_CONSOLE__URL", "value": "https://a"}
    assert variable in template["spec"]["containers"][0]["env"]


def test_all_nodes_know_of_single_sign_on_and_only_brokers_have_its_secret():
    keys = ("issuer=https://id.example.com", "clientId=logs", "clientSecret=client", "caSecret=ca")
    sso = ",".join(f"auth.sso.{key}" for key in keys)
    found = templates(f"shape=separate,tls.enabled=true,console.enabled=true,{AUTH},{sso}")
    for name, template in found.items():
        variables = {
            one["name"]: one.get("value") for one in template["spec"]["containers"][0]["env"]
        }
        volumes = {volume["name"] for volume in template["spec"]["volumes"]}
        assert variables["MILLSTREAM_SSO__CLIENT__ID"] == "logs"
        assert variables["MILLSTREAM_JWT__JWKS__CA__FILE"] == "/etc/millstream/sso-ca/ca.crt"
        has_secret = "MILLSTREAM_SSO__CLIENT__SECRET__FILE" in variables
        assert has_secret == ("sso-client" in volumes) == (name == "millstream-broker")
    with pytest.raises(CheckError, match=r"auth\.sso needs"):
        render_chart("--set", sso)


def test_the_chart_has_every_dashboard():
    objects = render_chart("--set", "monitoring.dashboards.enabled=true")
    found = {
        name: json.loads(text)
        for item in objects
        if "grafana_dashboard" in item["metadata"]["labels"]
        for name, text in item["data"].items()
    }
    files = (DEPLOY / "grafana").glob("*.json")
    assert found == {path.name: json.loads(path.read_text()) for path in files}


@pytest.mark.parametrize(
    ("values", "scheme", "secrets"),
    [
        ("tls.enabled=false", "http", set()),
        ("tls.enabled=true", "https", {"tlsCACert", "tlsClientCert", "tlsClientKey"}),
        (
            "tls.enabled=true,auth.enabled=true,auth.adminTokenSecret=a",
            "https",
            {"tlsCACert", "httpHeaderValue1"},
        ),
    ],
)
def test_grafanas_data_source_has_what_the_brokers_require(values, scheme, secrets):
    own = "monitoring.dataSource.enabled=true,monitoring.dataSource.overrides.name=Logs"
    objects = render_chart("--set", f"{own},{values}")
    item = of_kind(objects, "ConfigMap")["millstream-data-source"]
    [text] = item["data"].values()
    [source] = yaml.safe_load(text)["datasources"]
    service = of_kind(objects, "Service")["millstream"]
    namespace, port = service["metadata"]["namespace"], service["spec"]["ports"][0]["port"]
    assert item["metadata"]["labels"]["grafana_datasource"] == "1"
    assert source["url"] == f"{scheme}://millstream.{namespace}.svc:{port}"
    assert (source["name"], set(source["secureJsonData"])) == ("Logs", secrets)
    assert source["jsonData"]["manageAlerts"] is False


def test_the_syslog_service_reaches_ports_that_only_brokers_open():
    values = "shape=separate,tls.enabled=true,syslog.enabled=true,syslog.tls=true,syslog.user=a"
    objects = render_chart("--set", f"{values},networkPolicy.enabled=true")
    service = of_kind(objects, "Service")["millstream-syslog"]["spec"]
    targets = {(port["targetPort"], port["protocol"]) for port in service["ports"]}
    assert len(targets) == 3
    allowed = of_kind(objects, "NetworkPolicy")["millstream"]["spec"]["ingress"][0]["ports"]
    assert targets <= {(port["port"], port.get("protocol")) for port in allowed}
    for name, workload in of_kind(objects, "StatefulSet").items():
        [container] = workload["spec"]["template"]["spec"]["containers"]
        opened = {(port["containerPort"], port.get("protocol")) for port in container["ports"]}
        listens = {"name": "MILLSTREAM_SYSLOG__LISTENER", "value": "[::]:5514"} in container["env"]
        assert (targets <= opened) == listens == (name == "millstream-broker")


@pytest.mark.parametrize(
    "values",
    [
        "shape=separate",
        "extraVolumes[0].name=own,extraVolumeMounts[0].name=own,extraVolumeMounts[0].mountPath=/tmp/",
        "shape=separate,archive.url=file:///tmp,archive.existingClaim=archive",
    ],
)
def test_every_node_has_exactly_one_temporary_folder(values):
    for workload in of_kind(render_chart("--set", values), "StatefulSet").values():
        spec = workload["spec"]["template"]["spec"]
        mounts = spec["containers"][0]["volumeMounts"]
        [name] = [mount["name"] for mount in mounts if mount["mountPath"].rstrip("/") == "/tmp"]
        assert name in [volume["name"] for volume in spec["volumes"]]


@pytest.mark.parametrize(
    ("values", "policy"),
    [("", "OnRootMismatch"), ("podSecurityContext.fsGroupChangePolicy=Always", "Always")],
)
def test_the_kubelet_does_not_visit_every_file_by_default(values, policy):
    [workload] = of_kind(render_chart("--set", values), "StatefulSet").values()
    assert workload["spec"]["template"]["spec"]["securityContext"]["fsGroupChangePolicy"] == policy
