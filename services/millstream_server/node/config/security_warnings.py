"""Finds security settings that are valid, but have no effect or leave the cluster open. They are
not errors, because a cluster passes through such states while security is turned on in steps."""

from collections.abc import Iterator

from millstream_server.node.config.listener_syntax import override_key
from millstream_server.node.config.listeners import Listener
from millstream_server.node.config.model import NodeConfig
from millstream_server.runtime.network.addresses import is_loopback
from millstream_server.runtime.network.tls_principals import DEFAULT_RULES


def security_warnings(config: NodeConfig) -> Iterator[str]:
    """Yield one sentence for each problem."""
    listeners = [listener for listener in config.all_listeners if listener.ports]
    for listener in listeners:
        who = (
            f"anyone who can connect to {listener.label}"
            if listeners[1:]
            else "anyone who can connect"
        )
        yield from _open_access(config, listener, who)
    for key, reason in (*_unused_settings(config), *_unused_tls_settings(config, listeners)):
        yield f"{key} has no effect, because {reason}"


def _requires_certificates(listener: Listener) -> bool:
    return listener.has_tls and listener.tls_client_auth == "required"


def _open_access(config: NodeConfig, listener: Listener, who: str) -> Iterator[str]:
    mode = listener.authentication_mode
    grpc = listener.grpc
    remedy = f"set {listener.key('authentication.mode')}=required"
    if _requires_certificates(listener):
        return
    if listener.has_tls and mode == "off":
        yield (
            f"{who} has full access, because tls.client.auth is optional and authentication.mode "
            f"is off: {remedy}"
        )
    elif mode == "optional" and config.authorization_mode != "enforce":
        yield (
            f"{who} has full access, because authentication.mode is optional and ACLs are not "
            f"enforced: {remedy} or authorization.mode=enforce"
        )
    elif mode == "off" and config.authenticates:
        yield (
            f"{who} has full access, and can create credentials for the other listeners, because "
            f"authentication.mode is off there: {remedy}"
        )
    elif mode == "off" and any(map(_requires_certificates, config.all_listeners)):
        yield (
            f"{who} has full access, although another listener requires client certificates: "
            f"{remedy}"
        )
    elif mode == "off" and config.serves_console and grpc and not is_loopback(grpc.bound.host):
        yield (
            f"anyone who can open the console at {grpc.bound} has full access, because "
            f"authentication.mode is off: {remedy}"
        )


def _unused_tls_settings(
    config: NodeConfig, listeners: list[Listener]
) -> Iterator[tuple[str, str]]:
    if not any(listener.has_tls for listener in listeners):
        why = (
            "no listener uses TLS"
            if config.tls_certificate_file
            else "tls.certificate.file is not set"
        )
        if config.tls_certificate_file:
            yield "tls.certificate.file", why
        if config.tls_client_auth == "optional":
            yield "tls.client.auth", why
        if config.tls_principal_mapping_rules != DEFAULT_RULES:
            yield "tls.principal.mapping.rules", why
    elif config.plaintext_credentials_allow and all(listener.has_tls for listener in listeners):
        yield "plaintext.credentials.allow", "the node uses TLS"
    for listener in listeners:
        own = listener.overrides
        name = listener.name
        if listener.has_tls and own.plaintext_credentials_allow:
            yield override_key(name, "plaintext.credentials.allow"), "the listener uses TLS"
        has_own_tls = own.tls_certificate_file or own.tls_ca_file or own.tls_client_auth
        if has_own_tls and not listener.has_tls:
            yield override_key(name, "tls.*"), f"{override_key(name, 'tls.enable')} is false"


def _unused_settings(config: NodeConfig) -> Iterator[tuple[str, str]]:
    if config.console_origins and not config.console_enable:
        yield "console.origins", "console.enable is false"
    has_syslog_files = config.syslog_tls_certificate_file or config.syslog_tls_ca_file
    if has_syslog_files and not config.syslog_tls_listener:
        yield "syslog.tls.*", "syslog.tls.listener is not set"
    if not config.authenticates:
        if config.admin_token_file:
            yield "admin.token.file", "authentication.mode is off"
        if config.has_jwt_settings:
            yield "jwt.*", "authentication.mode is off"
        if config.sso_client_id:
            yield "sso.*", "authentication.mode is off"
        if config.super_users:
            yield "super.users", "authentication.mode is off"
    elif config.super_users and config.authorization_mode == "off":
        yield "super.users", "authorization.mode is off"
