"""A cluster with single sign-on, and logins and commands on it, for any provider."""

import io
import os
import shlex
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from unittest.mock import patch
from urllib.parse import parse_qs, urlsplit

from millstream.v1 import login_service_pb2 as pb
from millstream.v1 import security_service_pb2 as security_pb
from millstream_server.cli.main import main
from tests.security.secured import acl, error_from, secured_cluster

CLIENT_SECRET = "a secret:+/"
STATE = "s" * 16
EXIT_INVALID_REQUEST = 67


def sign_on_settings(folder, provider):
    """Write the client's secret into a folder, and return the settings for a provider."""
    (folder / "client.secret").write_text(f"{CLIENT_SECRET}\n")
    return {
        "console.enable": True,
        "jwt.issuer": provider.issuer,
        "jwt.principal.claim": "email",
        "jwt.groups.claim": "groups",
        "sso.client.id": "millstream",
        "sso.client.secret.file": str(folder / "client.secret"),
    }


@contextmanager
def cluster_with_single_sign_on(folder, provider, brokers=1, config=None):
    """Run a secured cluster with two topics, of which the group ``shop`` may read one."""
    settings = sign_on_settings(folder, provider) | (config or {})
    with secured_cluster(folder, brokers, settings) as secured:
        provider.register([f"http://{one}/" for one in secured.addresses])
        secured.create_topic("logs.shop")
        secured.create_topic("payroll")
        for_group = acl("", "READ", "topic:logs.shop")
        for_group.principal = "Group:shop"
        secured.add_acls(for_group)
        secured.set_password("local@example.com", "correct horse")
        yield secured


def finish_request(service, provider, account, *, switch_account=False, **options):
    """Log in at the provider, and return the request that finishes the login."""
    begun = service.BeginLogin(pb.BeginLoginRequest(state=STATE, switch_account=switch_account))
    callback = provider.log_in(begun.authorization_url, account, **options)
    [code] = parse_qs(urlsplit(callback).query)["code"]
    return pb.FinishLoginRequest(
        code=code, redirect_uri=begun.redirect_uri, code_verifier=begun.code_verifier
    )


def log_in(secured, provider, account, **options):
    """Return the secret of a new session."""
    service = secured.client().login
    return service.FinishLogin(finish_request(service, provider, account, **options)).secret


def failed_login(secured, provider, account, **options):
    """Return the message with which a login is rejected."""
    error = error_from(lambda: log_in(secured, provider, account, **options))
    assert error is not None, "the login succeeded"
    return error.message


def caller_of(secured, token):
    return secured.client(token).security.DescribeCaller(security_pb.DescribeCallerRequest())


def rejection_of(secured, token):
    """Return the message with which a token is rejected, or the empty string."""
    error = error_from(lambda: caller_of(secured, token))
    return error.message if error else ""


def may_read(secured, token, topic):
    request = security_pb.DescribePermissionsRequest(topics=[topic])
    [permissions] = secured.client(token).security.DescribePermissions(request).topics
    return security_pb.ACL_OPERATION_READ in permissions.operations


def command_output(secured, line, *, token=None, exit_code=0):
    """Run a command, by default as the administrator, and return its stdout and stderr."""
    environment = {
        "MILLSTREAM_BOOTSTRAP_SERVERS": secured.addresses[0],
        "MILLSTREAM_TOKEN": token or secured.admin_token,
    }
    output = io.StringIO()
    with patch.dict(os.environ, environment), redirect_stdout(output), redirect_stderr(output):
        code = main(shlex.split(line))
    assert code == exit_code, output.getvalue()
    return output.getvalue()
