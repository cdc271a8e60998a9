"""Sessions, local names and the commands of single sign-on, without a browser."""

import json
import ssl
import stat
import subprocess
import sys
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest
import trustme

from millstream import Admin, AlertRule
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import login_service_pb2 as pb
from millstream.v1 import security_service_pb2 as security_pb
from millstream_protocol.errors import Reason
from millstream_server.cli.invocation.invocation import properties_of
from millstream_server.cli.invocation.sessions import session_file
from tests.fakes.identity_provider import Provider, Signer
from tests.fakes.oidc_provider import oidc_provider
from tests.fakes.scripted_provider import ScriptedProvider
from tests.security.secured import TIMEOUT_S, acl, error_from, secured_cluster
from tests.security.sign_on import (
    EXIT_INVALID_REQUEST,
    STATE,
    caller_of,
    cluster_with_single_sign_on,
    command_output,
    failed_login,
    finish_request,
    log_in,
    may_read,
    rejection_of,
)
from tests.suites import cases
from tests.waiting import wait_until

SIGNER = Signer("key")
AUDIENCE = "programs"


@pytest.fixture(scope="module")
def provider():
    with ScriptedProvider() as one:
        yield one


@pytest.fixture(scope="module")
def secured(tmp_path_factory, provider):
    with Provider(SIGNER) as keys:
        config = {
            "jwt.jwks.url": keys.url,
            "jwt.audience": AUDIENCE,
            "super.users": "User:root@example.com",
        }
        folder = tmp_path_factory.mktemp("sso")
        with cluster_with_single_sign_on(folder, provider, 1, config) as one:
            yield one


def jwt_of(provider, name, **claims):
    claims = {"aud": AUDIENCE, "sub": name, "email_verified": True, "groups": [], **claims}
    return SIGNER.sign(iss=provider.issuer, email=f"{name}@example.com", **claims)


def test_a_local_user_who_is_created_later_closes_the_name_to_the_provider(secured, provider):
    token = jwt_of(provider, "later")
    assert rejection_of(secured, token) == ""
    assert "cannot use single sign-on" in command_output(secured, "token create later@example.com")
    assert "belongs to a local user with an API token" in rejection_of(secured, token)
    assert "belongs to a local user with an API token" in failed_login(secured, provider, "later")
    assert "belongs to a local user with a password" in failed_login(secured, provider, "local")


@pytest.mark.parametrize("command", ["token create", "user create --generate"])
def test_a_credential_that_would_lock_a_colleague_out_is_rejected(secured, provider, command):
    session = log_in(secured, provider, "bob")
    line = f"{command} bob@example.com --read payroll"
    assert "uses single sign-on" in command_output(secured, f"{line} --dry-run", exit_code=1)
    output = command_output(secured, line, exit_code=EXIT_INVALID_REQUEST)
    assert "'bob-script'" in output
    assert "warning" not in output
    assert not may_read(secured, session, "payroll")


def test_a_file_that_declares_a_colleague_as_a_user_grants_nothing(secured, provider, tmp_path):
    session = log_in(secured, provider, "bob")
    (tmp_path / "password").write_text("correct horse")
    declared = {
        "users": [{"name": "bob@example.com", "passwordFile": "password"}],
        "acls": [{"user": "bob@example.com", "operations": ["read"], "topics": ["payroll"]}],
    }
    (tmp_path / "cluster.yaml").write_text(json.dumps(declared))
    command_output(
        secured, f"cluster apply {tmp_path}/cluster.yaml", exit_code=EXIT_INVALID_REQUEST
    )
    assert not may_read(secured, session, "payroll")


def test_a_renamed_account_signs_on_before_its_jwts_work(secured, provider):
    log_in(secured, provider, "before")
    token = jwt_of(provider, "after", sub="before")
    assert "was renamed" in rejection_of(secured, token)
    log_in(secured, provider, "after", sub="before")
    assert rejection_of(secured, token) == ""


def test_a_user_of_the_provider_can_become_local_on_purpose(secured, provider):
    log_in(secured, provider, "convert")
    command_output(secured, "user delete convert@example.com --yes")
    command_output(secured, "user unbind convert@example.com --yes")
    assert rejection_of(secured, secured.token("convert@example.com")) == ""


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ({"signer": Signer("provider")}, "signature is wrong"),
        ({"nonce": "another"}, "nonce belongs to another login"),
        ({"aud": "another"}, "another audience"),
        ({"iss": "https://issuer.invalid"}, "does not match jwt.issuer"),
        ({"exp": 1}, "has expired"),
        ({"sub": "s" * 256}, "'sub' is missing or invalid"),
        ({"email_verified": False}, "is a verified address"),
        (
            {
                "email_verified": False,
                "userinfo": {"email": "alice@example.com", "email_verified": True},
            },
            "is a verified address",
        ),
        (
            {
                "email_verified": None,
                "userinfo": {"email": "other@example.com", "email_verified": True},
            },
            "is a verified address",
        ),
        ({"groups": None, "userinfo": {"sub": "root", "groups": ["admins"]}}, "another user"),
        ({"groups": None, "userinfo": {"error": "unavailable"}}, "userinfo endpoint failed"),
    ],
)
def test_a_wrong_response_of_the_provider_is_rejected(secured, provider, response, message):
    assert message in failed_login(secured, provider, "alice", **response)


def test_userinfo_adds_missing_claims_but_replaces_none(secured, provider):
    userinfo = {"email": "other@example.com", "groups": ["added"]}
    caller = caller_of(secured, log_in(secured, provider, "alice", groups=None, userinfo=userinfo))
    assert (caller.principal, caller.user_groups) == ("User:alice@example.com", ["added"])


def test_a_code_works_once_and_only_with_its_own_verifier(secured, provider):
    service = secured.client().login
    first, second = (finish_request(service, provider, "alice") for _ in range(2))
    second.code_verifier = first.code_verifier
    assert "invalid_grant" in error_from(lambda: service.FinishLogin(second)).message
    assert service.FinishLogin(first).secret
    assert "invalid_grant" in error_from(lambda: service.FinishLogin(first)).message


@pytest.mark.parametrize(
    ("method", "field", "value", "message"),
    [
        ("BeginLogin", "state", "short", "state: must match"),
        ("BeginLogin", "redirect_uri", "https://foreign.invalid/", "not a known address"),
        ("FinishLogin", "redirect_uri", "https://foreign.invalid/", "not a known address"),
        ("FinishLogin", "code_verifier", "short", "code_verifier: must match"),
        ("FinishLogin", "code", "a\nb", "code: must match"),
    ],
)
def test_an_unsafe_field_of_a_login_is_rejected(secured, method, field, value, message):
    request = {
        "BeginLogin": pb.BeginLoginRequest(state=STATE),
        "FinishLogin": pb.FinishLoginRequest(code="c", code_verifier="v" * 43),
    }[method]
    setattr(request, field, value)
    assert message in error_from(lambda: getattr(secured.client().login, method)(request)).message


def test_a_login_from_another_host_needs_tls(secured, provider, monkeypatch):
    service = secured.client().login
    request = finish_request(service, provider, "alice")
    module = "millstream_server.security.authentication.authenticator"
    monkeypatch.setattr(f"{module}.is_loopback", lambda host: False)
    assert "need TLS" in error_from(lambda: service.FinishLogin(request)).message
    assert "need TLS" in failed_login(secured, provider, "alice")


def test_the_command_starts_no_login_without_tls(secured, monkeypatch):
    module = "millstream_server.cli.commands.login.commands"
    monkeypatch.setattr(f"{module}.is_loopback", lambda host: False)
    assert "a session needs TLS" in command_output(secured, "login --no-browser", exit_code=2)


def test_the_command_opens_only_a_protected_url(secured, monkeypatch):
    begun = pb.BeginLoginResponse(authorization_url="file:///program")
    monkeypatch.setattr("millstream_server.cli.admin.login_calls.call", lambda *_: begun)
    assert "without an https URL" in command_output(secured, "login --no-browser", exit_code=1)


def test_ending_a_session_revokes_no_other_kind_of_token(secured):
    token = secured.token("program")
    secured.client(token).login.EndSession(pb.EndSessionRequest())
    assert rejection_of(secured, token) == ""


def test_a_jwt_cannot_use_the_name_of_another_account(secured, provider):
    log_in(secured, provider, "alice")
    assert rejection_of(secured, jwt_of(provider, "alice")) == ""
    from_okta = jwt_of(provider, "alice", sub="alice@example.com", uid="alice")
    assert rejection_of(secured, from_okta) == ""
    for claims in ({"sub": "other"}, {"sub": None}, {"sub": "other", "uid": "alice"}):
        assert "another account" in rejection_of(secured, jwt_of(provider, "alice", **claims))


def test_a_jwt_with_another_spelling_does_not_escape_a_denial(secured, provider):
    token = jwt_of(provider, "EVE", groups=["shop"])
    assert may_read(secured, token, "logs.shop")
    secured.add_acls(acl("eve@example.com", "READ", "topic:logs.shop", deny=True))
    assert not may_read(secured, token, "logs.shop")


def test_fewer_groups_apply_at_once_to_an_open_session_and_a_deletion_ends_it(secured, provider):
    session = log_in(secured, provider, "mover")
    client = secured.client(session)
    who = security_pb.DescribeCallerRequest()
    group, *_ = client.security.DescribeCaller(who).user_groups
    secured.add_acls(
        acl(f"Group:{group}", "READ", "topic:moved"), acl("Group:new", "READ", "topic:a")
    )
    secured.create_topic("a")
    secured.admin.broker.Publish(broker_pb.PublishRequest(topic="moved", records=[{"value": b"x"}]))
    request = broker_pb.SubscribeRequest(topic="moved", start={"earliest": True})
    responses = client.broker.Subscribe(request)
    assert next(responses).records

    token = jwt_of(provider, "mover", groups=["new"])
    with Admin(bootstrap_servers=secured.addresses, token=token) as owner:
        owner.apply_alerts([AlertRule("moved", "a", above=5)])
    assert "groups have changed" in error_from(lambda: list(responses)).message
    error = error_from(lambda: next(client.broker.Subscribe(request)))
    assert error.reason is Reason.PERMISSION_DENIED

    secured.admin.security.DeleteUser(security_pb.DeleteUserRequest(name="mover@example.com"))
    assert rejection_of(secured, session)


def test_the_providers_user_cannot_inherit_the_acls_of_a_former_local_user(secured, provider):
    name = "former@example.com"
    token = secured.token(name, ("READ", "topic:payroll"))
    secured.admin.security.RevokeToken(security_pb.RevokeTokenRequest(token_id=token))
    assert "former local user" in error_from(lambda: log_in(secured, provider, "former")).message
    secured.admin.security.DeleteUser(security_pb.DeleteUserRequest(name=name))
    secured.add_acls(acl(name, "READ", "topic:logs.shop"))
    assert rejection_of(secured, log_in(secured, provider, "former")) == ""


def test_the_providers_user_cannot_be_a_super_user(secured, provider):
    assert "a super user" in error_from(lambda: log_in(secured, provider, "root")).message
    assert "a super user" in rejection_of(secured, jwt_of(provider, "root"))


@pytest.mark.parametrize("name", ["millstream-admin", "millstream-node", "ANONYMOUS"])
def test_the_providers_user_cannot_have_a_built_in_name(secured, provider, name):
    assert "is reserved" in failed_login(secured, provider, "alice", email=name)


def test_a_jwt_needs_a_verified_address_and_the_audience_of_programs(secured, provider):
    assert "verified" in rejection_of(secured, jwt_of(provider, "alice", email_verified=False))
    assert "audience" in rejection_of(secured, jwt_of(provider, "alice", aud="millstream"))


def test_a_session_cannot_create_a_token(secured, provider):
    create = secured.client(log_in(secured, provider, "alice")).security.CreateToken
    error = error_from(lambda: create(security_pb.CreateTokenRequest(user="alice@example.com")))
    assert error.reason is Reason.PERMISSION_DENIED


def test_the_commands_use_a_session_until_it_ends(secured, provider, tmp_path, monkeypatch):
    address = secured.addresses[0]
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", address)
    environment = {"XDG_STATE_HOME": str(tmp_path)}
    path = session_file(address, environment)
    command = [sys.executable, "-m", "millstream_server.cli"]

    def run(*arguments):
        result = subprocess.run([*command, *arguments], capture_output=True, text=True, check=False)
        return result.stdout + result.stderr

    def run_login(edit=str, account="alice", options=()):
        pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen([*command, "login", "--no-browser", *options], **pipes) as login:
            url = next(line for line in login.stderr if line.startswith("http")).strip()
            assert ("prompt=login" in url) == bool(options)
            return login.communicate(edit(provider.log_in(url, account)), TIMEOUT_S)[1]

    assert "does not belong to this login" in run_login(lambda url: url.replace("command", "x"))
    assert not path.exists()
    assert "as alice@example.com" in run_login()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "User:alice@example.com" in run("whoami")
    own = {"bootstrap_servers": [address]}
    assert properties_of(own, environment)["token.file"] == str(path)
    assert "token.file" not in properties_of({"bootstrap_servers": ["other:1"]}, environment)
    assert "token.file" not in properties_of(own, environment | {"MILLSTREAM_TOKEN": "explicit"})
    previous = path.read_text()
    assert "as bob@example.com" in run_login(account="bob", options=["--switch-account"])
    assert "revoked" in rejection_of(secured, previous)
    secret = path.read_text()
    assert "logged out" in run("logout")
    assert not path.exists()
    assert "revoked" in rejection_of(secured, secret)
    path.write_text(secret)
    assert "run `millstream login`" in run("whoami")
    assert "logged out" in run("logout")


@pytest.mark.full
def test_a_login_works_without_the_first_broker_and_serves_each_of_the_others(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    command = [sys.executable, "-m", "millstream_server.cli"]
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with oidc_provider() as provider, cluster_with_single_sign_on(tmp_path, provider, 3) as secured:
        stopped, *live = secured.addresses
        with Admin(bootstrap_servers=live, token=secured.admin_token) as admin:
            nodes = admin.describe_cluster().nodes
        secured.cluster.kill(next(one.node_id for one in nodes if stopped.endswith(f":{one.port}")))
        whoami = [*command, "whoami", "-b", live[1]]
        assert "millstream login" in subprocess.run(whoami, check=False, **pipes).stderr
        arguments = ["login", "--no-browser", "-b", ",".join(secured.addresses)]
        with subprocess.Popen([*command, *arguments], **pipes) as login:
            url = next(line for line in login.stderr if line.startswith("http")).strip()
            page = provider.log_in(url, "alice")
            assert urlsplit(page).netloc in live
            assert "as alice@example.com" in login.communicate(page, TIMEOUT_S)[1]
        assert "User:alice@example.com" in subprocess.check_output(whoami, text=True)
        subprocess.run([*command, "logout", "-b", live[0]], check=True)
        assert not list((tmp_path / "millstream" / "sessions").iterdir())


@pytest.mark.parametrize(
    "start_provider", cases([ScriptedProvider, oidc_provider], default=[ScriptedProvider])
)
def test_a_public_client_gets_sessions_that_expire_and_are_no_jwts(tmp_path, start_provider):
    config = {"sso.client.id": "public", "sso.client.secret.file": "", "sso.session.ms": "1s"}
    with (
        start_provider() as provider,
        cluster_with_single_sign_on(tmp_path, provider, 1, config) as secured,
    ):
        session = log_in(secured, provider, "alice")
        wait_until(lambda: rejection_of(secured, session) == "the session has expired")
        assert "accepts no JWTs" in rejection_of(secured, jwt_of(provider, "alice", aud="public"))


@pytest.fixture
def metadata_server(tmp_path):
    """Serves a provider's metadata, with a certificate from the CA in ``ca.pem``."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    with Provider(tls=context) as server:
        server.issuer = server.url.removesuffix("/keys?app=1")
        names = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
        server.metadata = dict.fromkeys(names, server.issuer)
        server.body = json.dumps(server.metadata).encode()
        yield server


@pytest.fixture
def begin_with(tmp_path, metadata_server):
    """Starts a cluster with more settings, and returns a function that begins a login there."""
    with ExitStack() as stack:

        def start(settings):
            config = {"jwt.issuer": metadata_server.issuer, "sso.client.id": "a", **settings}
            service = stack.enter_context(secured_cluster(tmp_path, 1, config)).client().login
            request = pb.BeginLoginRequest(state=STATE, redirect_uri="http://localhost:1/")
            return lambda: error_from(lambda: service.BeginLogin(request))

        yield start


def test_a_provider_with_a_private_ca_is_not_trusted_by_default(begin_with):
    assert "certificate is not trusted" in begin_with({})().message


def test_logins_trust_the_configured_ca_and_are_limited(begin_with, tmp_path):
    begin = begin_with({"jwt.jwks.ca.file": str(tmp_path / "ca.pem")})
    assert begin() is None
    assert "too many logins" in next(filter(None, (begin() for _ in range(10_000)))).message
