"""Behind a trusted proxy, a node sees each client's own address. The tests act as the proxy."""

import httpx
import pytest

from millstream.v1 import security_service_pb2 as pb
from tests.fakes.scripted_provider import ScriptedProvider
from tests.security.secured import TIMEOUT_S, acl, error_from, secured_cluster
from tests.security.sign_on import (
    cluster_with_single_sign_on,
)

WHO = "SecurityService/DescribeCaller"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    folder = tmp_path_factory.mktemp("proxied")
    config = {"trusted.proxies": "127.0.0.1, 10.0.0.0/8"}
    with (
        ScriptedProvider() as provider,
        cluster_with_single_sign_on(folder, provider, 1, config) as one,
    ):
        yield one


@pytest.fixture(scope="module")
def post(secured):
    """Makes each call on a new connection, to which the limits before a login apply."""

    def call(method, forwarded, token="", **body):
        headers = [("x-forwarded-for", value) for value in forwarded]
        headers += [("authorization", f"Bearer {token}")] if token else []
        return http.post(
            f"http://{secured.addresses[0]}/millstream.v1.{method}", json=body, headers=headers
        )

    with httpx.Client(trust_env=False, timeout=TIMEOUT_S, headers={"connection": "close"}) as http:
        yield call


def test_the_audit_log_has_the_address_that_the_proxy_saw(secured, post, lines):
    forwarded = ["192.0.2.99, 192.0.2.1", "10.0.0.3"]
    post("SecurityService/CreateToken", forwarded, secured.admin_token, user="a").raise_for_status()
    post(WHO, forwarded, "wrong")
    post(
        "LoginService/FinishLogin",
        forwarded,
        code="c",
        codeVerifier="v" * 43,
        redirectUri=f"http://{secured.addresses[0]}/",
    )
    for fields in ({"action": "CreateToken"}, {"method": "token"}, {"method": "sso"}):
        [line] = lines(**fields)
        assert line["address"].startswith("ipv4:192.0.2.1:")


def test_one_clients_failed_logins_do_not_limit_the_others(secured, post):
    guesses = (post(WHO, ["192.0.2.2"], f"guess-{number}") for number in range(1000))
    assert any("too many logins" in response.text for response in guesses)
    assert post(WHO, ["192.0.2.3"], "guess").status_code == 401


def test_an_acl_for_a_host_applies_to_the_client_behind_the_proxy(secured):
    list_users = secured.client(secured.token("remote")).security.ListUsers
    secured.add_acls(acl("remote", "DESCRIBE", host="2001:db8::1"))
    assert list_users(pb.ListUsersRequest(), [("x-forwarded-for", "2001:db8::1")]).users
    assert error_from(lambda: list_users(pb.ListUsersRequest(), [("x-forwarded-for", "192.0.2.4")]))


def test_by_default_the_header_is_ignored(tmp_path, lines):
    with secured_cluster(tmp_path) as secured:
        request = pb.CreateTokenRequest(user="a")
        secured.admin.security.CreateToken(request, [("x-forwarded-for", "192.0.2.1")])
    assert lines(action="CreateToken")[0]["address"].startswith("ipv4:127.0.0.1:")
