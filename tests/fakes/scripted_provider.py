"""An OpenID Connect provider on loopback, whose responses a test chooses. It needs only Python."""

import base64
import hashlib
import json
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from tests.fakes.identity_provider import Signer

_STATUS_OF_ERROR = {None: 200, "invalid_grant": 400, "unavailable": 503}


class ScriptedProvider(ThreadingHTTPServer):
    """Like a real provider, it checks PKCE and the redirect URI, and accepts each code once."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.issuer = f"http://127.0.0.1:{self.server_port}"
        self.signer = Signer("provider")
        # By code: the parameters of the authorization request, and the ID token.
        self._logins = {}
        self._userinfo = {}

    def register(self, redirect_uris):
        """Accept every redirect URI, so that only the broker's own check applies."""

    def log_in(self, authorization_url, account, *, userinfo=None, signer=None, **claims):
        """Return the URL to which the browser is sent back. ``claims`` replace those of the ID
        token, and None omits one. ``userinfo`` adds to the response of that endpoint."""
        asked = dict(parse_qsl(urlsplit(authorization_url).query))
        claims = {
            "iss": self.issuer,
            "aud": asked["client_id"],
            "nonce": asked["nonce"],
            "iat": int(time.time()),
            "sub": account,
            "email": f"{account}@example.com",
            "email_verified": True,
            "groups": ["shop"],
        } | claims
        code = secrets.token_hex()
        self._logins[code] = asked, (signer or self.signer).sign(**claims)
        self._userinfo[f"Bearer {code}"] = {"sub": claims["sub"], **(userinfo or {})}
        return f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']})}"

    def document(self, path, authorization):
        if path == "/keys":
            return {"keys": [self.signer.jwk]}
        if path == "/userinfo":
            return self._userinfo[authorization]
        names = ("authorization", "token", "userinfo")
        endpoints = {f"{name}_endpoint": f"{self.issuer}/{name}" for name in names}
        return {"issuer": self.issuer, "jwks_uri": f"{self.issuer}/keys", **endpoints}

    def exchange(self, form):
        asked, id_token = self._logins.pop(form["code"], ({}, ""))
        digest = hashlib.sha256(form["code_verifier"].encode()).digest()
        expected = {
            "code_challenge": base64.urlsafe_b64encode(digest).decode().rstrip("="),
            "code_challenge_method": "S256",
            "redirect_uri": form["redirect_uri"],
        }
        if not expected.items() <= asked.items():
            return {"error": "invalid_grant"}
        return {"access_token": form["code"], "id_token": id_token}

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._respond(self.server.document(self.path, self.headers["Authorization"]))

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self._respond(self.server.exchange(dict(parse_qsl(body))))

    def _respond(self, document):
        self.send_response(_STATUS_OF_ERROR[document.get("error")])
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_):
        pass
