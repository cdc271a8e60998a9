"""The rules that map certificates to user names, and the warnings about security settings."""

import pytest
from structlog.testing import capture_logs

from millstream.testing import Cluster
from millstream_server.node.config import NodeConfig, settings
from millstream_server.node.config.security_warnings import security_warnings
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.files import secret_files
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.runtime.network.tls_principals import PrincipalMapping
from millstream_server.runtime.transport.peers import identity_of

EXPOSED_CONSOLE = {"console.enable": True, "listeners": "0.0.0.0:9092", "plaintext.allow": True}
TLS = {"tls.certificate.file": "c", "tls.key.file": "k", "tls.ca.file": "a"}
CERTIFICATE = {
    "subject": (
        (("organizationName", "Example, Inc."),),
        (("organizationalUnitName", "apps"), ("userId", "7")),
        (("commonName", "Billing"),),
    ),
    "subjectAltName": (
        ("othername", "<unsupported>"),
        ("DirName", ((("commonName", "other"),),)),
        ("DNS", "first.example"),
        ("DNS", "pay.apps.example"),
        ("URI", "spiffe://example/ns/prod/sa/billing"),
        ("email", "ada@example.org"),
    ),
}


def config_of(values):
    return load_config(None, {}, values).config


@pytest.mark.parametrize(
    ("rules", "principal"),
    [
        ("DEFAULT", "first.example"),
        ("RULE:(.*)/$1/", r"CN=Billing,OU=apps+UID=7,O=Example\, Inc."),
        (r"RULE:^CN=(.*?),OU=(\w+).*$/$1@$2/L", "billing@apps"),
        (r"RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/\$$1\//U", "$BILLING/"),
        (r"RULE:^DNS:(.+)\.apps\.example$/$1/", "pay"),
        (r"RULE:^URI:spiffe:\/\/example\/ns\/(.+)\/sa\/(.+)$/$1.$2/", "prod.billing"),
        (r"RULE:email:(.+)@example\.org/$1/, DEFAULT", "ada"),
        ("RULE:CN=other/other/ ,\n DEFAULT", "first.example"),
        ("RULE:CN=Billing/partial/", ""),
        (r"RULE:.*(first)\.example/$1/", ""),
    ],
)
def test_the_first_matching_rule_names_the_principal(rules, principal):
    found = PrincipalMapping(rules).apply(identity_of(CERTIFICATE))
    assert (found.principal, bool(found.problem)) == (principal, not principal)


def test_a_value_in_the_subject_cannot_resemble_another_attribute():
    names = identity_of({"subject": ((("commonName", "eve,OU=admins"),),)})
    assert PrincipalMapping("RULE:.*OU=admins/root/").apply(names).problem


@pytest.mark.parametrize("name", ["millstream-admin", "ANONYMOUS", "*", "User:ada", "a\nb"])
def test_a_certificate_cannot_have_a_reserved_name_once_authentication_is_on(name):
    names = identity_of({"subject": ((("commonName", name),),)})
    for mode, principal in (("off", name), ("optional", ""), ("required", "")):
        config = settings.security_config(config_of({"authentication.mode": mode}), b"", b"")
        found = config.principal_mapping.apply(names)
        assert (found.principal, bool(found.problem)) == (principal, not principal)


@pytest.mark.parametrize(
    "rules",
    [
        "",
        "default",
        "RULE:a/b",
        "RULE:a/b/X",
        "RULE:(/b/",
        "RULE:(a)/$2/",
        "RULE:a/$/",
        "DEFAULT x",
    ],
)
def test_malformed_rules_are_a_configuration_error(rules):
    with pytest.raises(ConfigError, match=r"^tls\.principal\.mapping\.rules"):
        config_of({"tls.principal.mapping.rules": rules})


@pytest.mark.parametrize(
    ("values", "beginnings"),
    [
        ({}, []),
        (TLS, []),
        ({**TLS, "authentication.mode": "optional"}, []),
        ({**TLS, "tls.client.auth": "optional", "authentication.mode": "required"}, []),
        ({**TLS, "tls.client.auth": "optional"}, ["anyone"]),
        ({"authentication.mode": "optional", "authorization.mode": "audit"}, ["anyone"]),
        ({"super.users": "User:a", "admin.token.file": "t"}, ["admin.token.file", "super.users"]),
        ({"super.users": "User:a", "authentication.mode": "required"}, ["super.users"]),
        ({"tls.client.auth": "optional"}, ["tls.client.auth"]),
        ({"tls.principal.mapping.rules": "RULE:a/b/"}, ["tls.principal.mapping.rules"]),
        ({**TLS, "plaintext.credentials.allow": True}, ["plaintext.credentials.allow"]),
        ({"console.enable": True}, []),
        (EXPOSED_CONSOLE, ["anyone"]),
        ({**EXPOSED_CONSOLE, **TLS}, []),
        ({**EXPOSED_CONSOLE, "authentication.mode": "required"}, []),
        ({**EXPOSED_CONSOLE, "process.roles": "metadata"}, []),
        ({"console.origins": "https://console.example"}, ["console.origins"]),
    ],
)
def test_settings_that_have_no_effect_or_leave_the_cluster_open_cause_warnings(values, beginnings):
    assert [one.split()[0] for one in security_warnings(config_of(values))] == beginnings


def test_a_node_logs_the_warnings_when_it_starts():
    with capture_logs() as lines, Cluster(config={"super.users": "User:a"}):
        problems = [
            line["problem"] for line in lines if line["event"].endswith("security settings")
        ]
    assert problems == ["super.users has no effect, because authentication.mode is off"]


def test_the_decoy_key_is_stable_with_a_secret_and_random_without_one(tmp_path):
    path = tmp_path / "secret"
    path.write_text("s" * 32)
    for values in ({"cluster.secret.file": str(path)}, {**TLS, "tls.key.file": str(path)}, {}):
        config = config_of(values)
        key = secret_files.decoy_key(config)
        assert (key == secret_files.decoy_key(config)) == bool(values)
        assert repr(key) not in repr(settings.security_config(config, key, key))


@pytest.mark.parametrize(
    ("setting", "read"),
    [
        ("admin.token.file", secret_files.admin_token_hash),
        ("cluster.secret.file", secret_files.node_secret),
    ],
)
def test_a_secret_must_have_32_characters(tmp_path, setting, read):
    path = tmp_path / "secret"
    config = NodeConfig.model_validate({setting: str(path)})
    path.write_text("x" * 31 + "\n")
    with pytest.raises(DataFolderError, match="at least 32 ASCII characters"):
        read(config)
    path.write_text("x" * 32)
    assert read(config)
