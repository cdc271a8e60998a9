"""``millstream login`` and ``millstream logout``."""

import os
import sys
import webbrowser
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.admin.display_names import user_label
from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.commands.security.lifetimes import time_text
from millstream_server.cli.invocation import sessions
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.runtime.network.addresses import is_loopback, is_protected_url, split_address

if TYPE_CHECKING:
    from millstream import AdminConfig
    from millstream.v1.login_service_pb2 import BeginLoginResponse


def login(
    invocation: Invocation,
    no_browser: Annotated[
        bool,
        typer.Option(
            "--no-browser",
            help="Print the address to open, and ask for the text that its page shows at the end. "
            "This is the default over SSH.",
        ),
    ] = False,
    switch_account: Annotated[
        bool,
        typer.Option(
            "--switch-account",
            help="Let the provider ask for an account, and revoke the previous session.",
        ),
    ] = False,
) -> None:
    """Log in with single sign-on.

    Later commands use the session and its CA for any of the same bootstrap servers, unless they
    have other credentials. It is stored in `millstream/sessions` in `$XDG_STATE_HOME`, or else
    in `~/.local/state`.
    """
    from millstream.v1.login_service_pb2 import FinishLoginRequest
    from millstream_server.cli.admin import login_calls

    if invocation.dry_run:
        raise UsageError("a login has no dry run")
    config = _config_with(invocation, token_file="")
    in_browser = not no_browser and _has_browser()
    begun, code = (_code_from_browser if in_browser else _pasted_code)(
        invocation, config, switch_account
    )
    request = FinishLoginRequest(
        code=code, redirect_uri=begun.redirect_uri, code_verifier=begun.code_verifier
    )
    session = login_calls.call(config, login_calls.FINISH_LOGIN, request)
    if switch_account:
        for previous in sessions.sessions_for(invocation.bootstrap_servers, os.environ):
            _end_session(invocation, previous)
    path = sessions.session_file(invocation.bootstrap_servers, os.environ)
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(sessions.servers_file(path), invocation.bootstrap_servers.encode(), is_secret=True)
    if config.uses_tls:
        ca_path = os.path.abspath(config.ssl_ca_location) if config.ssl_ca_location else ""
        write_file(sessions.tls_file(path), os.fsencode(ca_path), is_secret=True)
    else:
        sessions.tls_file(path).unlink(missing_ok=True)
    write_file(sessions.expiry_file(path), str(session.expires_at_ms).encode(), is_secret=True)
    write_file(path, session.secret.encode(), is_secret=True)
    invocation.output.note(
        f"logged in to {invocation.bootstrap_servers} as "
        f"{user_label(session.user, session.display_name)} until {time_text(session.expires_at_ms)}"
    )
    invocation.output.show({"user": session.user, "expiresAtMs": session.expires_at_ms})
    properties = invocation.properties
    if sessions.has_credentials(properties) and not sessions.uses_session(properties, os.environ):
        invocation.output.warn(
            "your settings have other credentials, which take precedence over the session: "
            "remove them to use it"
        )


def logout(invocation: Invocation) -> None:
    """Revoke the session of `millstream login`, and delete its file."""
    servers = invocation.bootstrap_servers
    paths = sessions.sessions_for(servers, os.environ)
    if not paths:
        invocation.output.note(f"you are not logged in to {servers}")
        return
    if invocation.dry_run:
        invocation.output.note(f"would log out of {servers}")
        return
    for path in paths:
        _end_session(invocation, path)
    invocation.output.note(f"logged out of {servers}")


def _end_session(invocation: Invocation, path: Path) -> None:
    from millstream import MillstreamError, UnauthenticatedError
    from millstream.v1.login_service_pb2 import EndSessionRequest
    from millstream_server.cli.admin import login_calls

    try:
        config = _config_with(invocation, token_file=str(path))
        with suppress(UnauthenticatedError):  # the session has already expired or been revoked
            login_calls.call(config, login_calls.END_SESSION, EndSessionRequest())
    except (MillstreamError, UsageError) as error:
        invocation.output.warn(
            "warning: the session was not revoked, so a copy of it stays valid until it "
            f"expires: {error}"
        )
    sessions.delete(path)


def _config_with(invocation: Invocation, token_file: str) -> "AdminConfig":
    """Return the settings of the connection, with these credentials in place of the user's."""
    ignored = ("token", "token.file", "username", "password")
    kept = {name: value for name, value in invocation.properties.items() if name not in ignored}
    # A login after the expiry needs the same TLS settings as the previous one.
    kept = sessions.with_session(kept, os.environ, even_if_expired=True)
    config = replace(invocation, properties={**kept, "token.file": token_file}).client_config()
    # Without a token, the SDK would not notice that the response carries one.
    hosts = [split_address(address)[0] for address in config.bootstrap_servers]
    if not (config.uses_tls or config.plaintext_credentials_allow or all(map(is_loopback, hosts))):
        raise UsageError(
            "a session needs TLS: pass -X security.protocol=SSL, or "
            "-X plaintext.credentials.allow=true if the network is trusted"
        )
    return config


def _has_browser() -> bool:
    """A text browser does not count, because the console needs JavaScript."""
    if os.environ.get("BROWSER"):
        return True
    if os.environ.get("SSH_CONNECTION"):
        return False
    return sys.platform != "linux" or bool({"DISPLAY", "WAYLAND_DISPLAY"} & os.environ.keys())


def _begin(config: "AdminConfig", state: str, switch_account: bool) -> "BeginLoginResponse":
    from millstream.v1.login_service_pb2 import BeginLoginRequest
    from millstream_server.cli.admin import login_calls

    request = BeginLoginRequest(state=state, switch_account=switch_account)
    begun = login_calls.call(config, login_calls.BEGIN_LOGIN, request)
    if not is_protected_url(begun.authorization_url):  # it could start any program
        raise CommandError("the cluster named an identity provider without an https URL")
    return begun


def _redirect_advice(begun: "BeginLoginResponse") -> str:
    return (
        f"The login returns to {begun.redirect_uri}, which must be a redirect URI at the provider."
    )


def _code_from_browser(
    invocation: Invocation, config: "AdminConfig", switch_account: bool
) -> tuple["BeginLoginResponse", str]:
    from millstream_server.cli.commands.login.callback import CallbackServer, code_in

    with CallbackServer() as server:
        begun = _begin(config, server.state, switch_account)
        invocation.output.warn(
            "Log in with your browser. If it does not open, visit this address on this machine, "
            f"or pass --no-browser:\n\n{begun.authorization_url}\n\n{_redirect_advice(begun)} If "
            "that page fails to load, pass --no-browser, and paste the address of the page."
        )
        # Some browsers return only when their window is closed.
        Thread(target=webbrowser.open, args=(begun.authorization_url,), daemon=True).start()
        return begun, code_in(server.wait(), server.state)


def _pasted_code(
    invocation: Invocation, config: "AdminConfig", switch_account: bool
) -> tuple["BeginLoginResponse", str]:
    from millstream_server.cli.commands.login.callback import code_in, new_state

    state = new_state(port=0)
    begun = _begin(config, state, switch_account)
    invocation.output.warn(
        f"Open this address in a browser on any machine, and log in:\n\n{begun.authorization_url}"
        f"\n\n{_redirect_advice(begun)}\n"
        "Paste the text that this page shows, or the page's address if it fails to load:"
    )
    # Without readline, a terminal truncates the long codes of some providers.
    with suppress(ImportError):
        import readline  # noqa: F401 (importing it changes ``input``)
    try:
        return begun, code_in(input(), state)
    except EOFError:
        raise CommandError("nothing was pasted, so you are not logged in") from None
