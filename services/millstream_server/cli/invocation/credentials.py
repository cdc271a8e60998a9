"""Combines the credentials from the environment, the settings and the options of a command."""

import getpass
import sys
from collections.abc import Mapping

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.properties import with_standard_names

#: The setting that each variable holds.
VARIABLES = {
    "MILLSTREAM_TOKEN": "token",
    "MILLSTREAM_TOKEN_FILE": "token.file",
    "MILLSTREAM_USERNAME": "username",
    "MILLSTREAM_PASSWORD": "password",
}
_PASSWORD_SETTINGS = ("username", "password")
_SETTINGS = ("token", "token.file", *_PASSWORD_SETTINGS)


def from_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the credentials in the environment as client settings. Empty variables are unset."""
    return {key: environment[name] for name, key in VARIABLES.items() if environment.get(name)}


def override(lower: Mapping[str, str], higher: Mapping[str, str]) -> dict[str, str]:
    """Merge settings. Credentials in ``higher`` replace credentials of another kind in ``lower``,
    but a user name and its password may come from different places."""
    given = with_standard_names(higher)
    if given.keys().isdisjoint(_SETTINGS):
        return {**lower, **given}
    kept = () if given.keys().isdisjoint(_PASSWORD_SETTINGS) else _PASSWORD_SETTINGS
    if "username" in given and lower.get("username", given["username"]) != given["username"]:
        kept = ()  # the password belongs to another user
    inherited = {key: value for key, value in lower.items() if key not in _SETTINGS or key in kept}
    return {**inherited, **given}


def ask_for_password(user: str) -> str:
    """Read a password from the terminal, even if stdin is a pipe. Raises UsageError."""
    if ":" in user:
        raise UsageError("a user name must not contain a colon; enter the password at the prompt")
    if not (sys.stdin.isatty() or sys.stderr.isatty()):
        raise UsageError("cannot ask for the password without a terminal: set MILLSTREAM_PASSWORD")
    try:
        return getpass.getpass(f"Password for {user}: ")
    except EOFError:
        raise UsageError("no password was entered") from None
