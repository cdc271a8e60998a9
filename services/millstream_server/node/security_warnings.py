"""Finds security settings that are valid, but have no effect or leave the cluster open. They are
not errors, because a cluster passes through such states while security is turned on in steps."""

from collections.abc import Iterator

from millstream_server.node.config import NodeConfig
from millstream_server.runtime.network.addresses import is_loopback, split_address
from millstream_server.runtime.network.tls_principals import DEFAULT_RULES


def security_warnings(config: NodeConfig) -> Iterator[str]:
    """Yield one sentence for each problem."""
    yield from _open_access(config)
    for key, reason in _unused_settings(config):
        yield f"{key} has no effect, because {reason}"


def _open_access(config: NodeConfig) -> Iterator[str]:
    if config.has_tls and config.tls_client_auth == "required":
        return
    if config.has_tls and config.authentication_mode == "off":
        yield (
            "anyone who can connect has full access, because tls.client.auth is optional and "
            "authentication.mode is off: set authentication.mode=required"
        )
    elif config.authentication_mode == "optional" and config.authorization_mode != "enforce":
        yield (
            "anyone who can connect has full access, because authentication.mode is optional and "
            "ACLs are not enforced: set authentication.mode=required or authorization.mode=enforce"
        )
    elif config.authentication_mode == "off" and _console_is_exposed(config):
        yield (
            f"anyone who can open the console at {config.listeners} has full access, because "
            "authentication.mode is off: set authentication.mode=required"
        )


def _console_is_exposed(config: NodeConfig) -> bool:
    return config.serves_console and not is_loopback(split_address(config.listeners)[0])


def _unused_settings(config: NodeConfig) -> Iterator[tuple[str, str]]:
    if config.console_origins and not config.console_enable:
        yield "console.origins", "console.enable is false"
    if not config.has_tls:
        if config.tls_client_auth == "optional":
            yield "tls.client.auth", "tls.certificate.file is not set"
        if config.tls_principal_mapping_rules != DEFAULT_RULES:
            yield "tls.principal.mapping.rules", "tls.certificate.file is not set"
    elif config.plaintext_credentials_allow:
        yield "plaintext.credentials.allow", "the node uses TLS"
    if config.authentication_mode == "off":
        if config.admin_token_file:
            yield "admin.token.file", "authentication.mode is off"
        if config.has_jwt_settings:
            yield "jwt.*", "authentication.mode is off"
        if config.super_users:
            yield "super.users", "authentication.mode is off"
    elif config.super_users and config.authorization_mode == "off":
        yield "super.users", "authorization.mode is off"
