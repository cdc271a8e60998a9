"""Adds readable names to the principals that are ids of the identity provider."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from millstream_server.cli.invocation.output import Output

if TYPE_CHECKING:
    from millstream import Admin

#: Returns the text for a principal or a user name.
UserLabels = Callable[[str], str]


def user_label(user: str, display_name: str) -> str:
    """Return the text for a user. It keeps the id, because users may choose their readable name."""
    return f"{user} ({display_name})" if display_name else user


def user_labels(output: Output, admin: "Admin") -> UserLabels:
    """Load the readable names that the caller may see. Output for programs keeps the plain ids."""
    names = _display_names(admin) if output.prints_tables else {}
    return lambda user: user_label(user, names.get(user.removeprefix("User:"), ""))


def _display_names(admin: "Admin") -> dict[str, str]:
    # A forbidden listing would appear in the audit log.
    if "DESCRIBE" in admin.describe_permissions().cluster:
        return {account.name: account.display_name for account in admin.list_provider_accounts()}
    caller = admin.describe_caller()
    return {caller.principal.removeprefix("User:"): caller.display_name}
