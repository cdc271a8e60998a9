"""A real Keycloak on loopback, from Maven Central."""

import html
import os
import re
import secrets
import subprocess
from contextlib import contextmanager

import httpx

from tests.programs import QUICK_JVM, installed
from tests.security.sign_on import CLIENT_SECRET
from tests.waiting import wait_until

_VERSION = "26.7.3"
_UNPACK = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack"
_PASSWORD = secrets.token_hex()
_START_S = 480
_REQUEST_S = 120


@contextmanager
def running_keycloak(folder):
    """Yield an HTTP client for the server."""
    artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{_VERSION}:tar.gz"
    maven = [installed("mvn", "maven"), "--quiet", "--batch-mode", _UNPACK, artifact]
    subprocess.run([*maven, f"-DoutputDirectory={folder}"], cwd=folder, check=True)
    script = folder / f"keycloak-{_VERSION}/bin/kc.sh"
    command = [script, "start-dev", "--http-host=127.0.0.1", "--http-port=0"]
    environment = os.environ | {
        "JAVA_OPTS": " ".join([*QUICK_JVM, "-Xmx1g"]),
        "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
        "KC_BOOTSTRAP_ADMIN_PASSWORD": _PASSWORD,
    }
    log = folder / "keycloak.log"

    def listening():
        assert server.poll() is None, log.read_text()
        return re.search(r"Listening on: (http://127\.0\.0\.1:\d+)", log.read_text())

    with (
        log.open("w") as output,
        subprocess.Popen(command, env=environment, stdout=output, stderr=output) as server,
    ):
        try:
            wait_until(listening, timeout_s=_START_S)
            with httpx.Client(base_url=listening()[1], trust_env=False, timeout=_REQUEST_S) as http:
                wait_until(lambda: _admin_login(http).is_success, timeout_s=_START_S)
                yield http
        finally:
            server.kill()


def _admin_login(http):
    form = {
        "grant_type": "password",
        "client_id": "admin-cli",
        "username": "admin",
        "password": _PASSWORD,
    }
    return http.post("/realms/master/protocol/openid-connect/token", data=form)


class Realm:
    """A new realm, in which two pairs of groups have the same name."""

    def __init__(self, http, *, full_paths):
        self._http = http
        name = secrets.token_hex(4)
        self._path = f"/{name}"
        self.issuer = str(http.base_url.join(f"/realms/{name}"))
        self._full_paths = full_paths
        repeated = [{"name": "admins"}, {"name": "contractors"}]
        groups = [*repeated, {"name": "shop", "subGroups": repeated}]
        self._admin("POST", "", {"realm": name, "enabled": True, "groups": groups})

    def register(self, redirect_uris):
        client = {"clientId": "millstream", "secret": CLIENT_SECRET, "redirectUris": redirect_uris}
        client_path = self._create(f"{self._path}/clients", client)
        mapper = {
            "name": "groups",
            "protocol": "openid-connect",
            "protocolMapper": "oidc-group-membership-mapper",
            "config": {
                "claim.name": "groups",
                "full.path": str(self._full_paths).lower(),
                "id.token.claim": "true",
                "userinfo.token.claim": "true",
            },
        }
        self._mapper_path = self._create(f"{client_path}/protocol-mappers/models", mapper)

    def turn_full_paths_on(self):
        mapper = self._admin("GET", self._mapper_path).json()
        mapper["config"]["full.path"] = "true"
        self._admin("PUT", self._mapper_path, mapper)

    def add_user(self, name, *groups):
        """Return the user's path in the admin API."""
        user = {
            **dict.fromkeys(("username", "firstName", "lastName"), name),
            "email": f"{name}@example.com",
            "emailVerified": True,
            "enabled": True,
            "groups": groups,
            "credentials": [{"type": "password", "value": _PASSWORD}],
        }
        return self._create(f"{self._path}/users", user)

    def delete_user(self, user_path):
        self._admin("DELETE", user_path)

    def remove_from_groups(self, user_path):
        for group in self._admin("GET", f"{user_path}/groups").json():
            self._admin("DELETE", f"{user_path}/groups/{group['id']}")

    def log_in(self, authorization_url, account, *, same_browser=False):
        """Act as a browser, and return the URL to which Keycloak sends it back."""
        if not same_browser:
            self._http.cookies.clear()
        page = self._browse("GET", authorization_url)
        if 'id="reset-login"' in page.text:
            page = self._browse("GET", _address_in(page, "restart"))
        if not page.is_redirect:
            form = {"username": account, "password": _PASSWORD}
            page = self._browse("POST", _address_in(page, "authenticate"), form)
        assert page.is_redirect, page.text
        return page.headers["location"]

    def _browse(self, method, url, form=None):
        for cookie in self._http.cookies.jar:
            cookie.secure = False  # as browsers treat loopback
        page = self._http.request(method, url, data=form)
        location = page.headers.get("location", "")
        return self._browse("GET", location) if location.startswith(self.issuer) else page

    def _create(self, path, body):
        return self._admin("POST", path, body).headers["location"].partition("/admin/realms")[2]

    def _admin(self, method, path, body=None):
        headers = {"Authorization": f"Bearer {_admin_login(self._http).json()['access_token']}"}
        response = self._http.request(method, f"/admin/realms{path}", json=body, headers=headers)
        return response.raise_for_status()


def _address_in(page, action):
    """Return the last address of an action, because the page's scripts come before its form."""
    pattern = rf"""/realms/\w+/login-actions/{action}\?[^"']+"""
    return re.findall(pattern, html.unescape(page.text))[-1]
