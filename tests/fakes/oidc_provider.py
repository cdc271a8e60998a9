"""An independent OpenID Connect provider on loopback: npm's ``oidc-provider``."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

import httpx

from tests.programs import node_with
from tests.security.secured import TIMEOUT_S

MANY_GROUPS = [f"{number:08}-1111-2222-3333-444444444444" for number in range(499)]


def _account(name, **claims):
    return {"email": f"{name}@example.com", "email_verified": True, **claims}


_DEFAULTS = {
    "accounts": {
        **{name: _account(name, groups=["shop"]) for name in ("alice", "bob", "local")},
        "many": _account("many", groups=[*MANY_GROUPS, "shop"]),
        "groupless": _account("groupless"),
        "unverified": _account("unverified", groups=["shop"], email_verified=False),
    },
    # Claims that replace those of each ID token.
    "forgedClaims": None,
    # The claims that only the userinfo endpoint returns.
    "userinfoOnly": [],
    # True: the provider closes each connection.
    "down": False,
}


class OidcProvider:
    """Its login page asks only for the name of an account."""

    def __init__(self, issuer):
        self.issuer = issuer

    def change(self, **settings):
        url = f"{self.issuer}/settings"
        httpx.post(url, json=settings, trust_env=False, timeout=TIMEOUT_S).raise_for_status()

    def register(self, redirect_uris):
        self.change(redirectUris=redirect_uris, **_DEFAULTS)

    def reset(self):
        self.change(**_DEFAULTS)

    def log_in(self, authorization_url, account):
        """Act as a browser, and return the URL to which the provider sends it back."""
        with httpx.Client(trust_env=False, timeout=TIMEOUT_S) as browser:
            form = browser.get(authorization_url, follow_redirects=True).raise_for_status()
            resume = browser.post(form.url, data={"account": account}).next_request
            return browser.send(resume).headers["location"]


@contextmanager
def oidc_provider():
    command = [node_with("oidc-provider"), Path(__file__).with_suffix(".cjs")]
    # The provider exits when its standard input is closed.
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as node:
        yield OidcProvider(node.stdout.readline().strip())
