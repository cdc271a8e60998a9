"""``millstream whoami``: shows the principal that the cluster sees."""

from millstream_metadata.security.principals import GROUP_PREFIX
from millstream_server.cli.admin.display_names import user_label
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security.lifetimes import time_text
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

_COLUMNS = (
    Column("principal", "principal"),
    Column("method", "method"),
    Column("super user", "superUser"),
    Column("expires", "expires"),
)


def whoami(invocation: Invocation) -> None:
    """Show the principal that the cluster sees for your credentials.

    The command also shows your user groups, and the security modes of the node. It needs no
    permission.
    """
    with invocation.admin() as admin:
        caller = admin.describe_caller()
    row = {**document(caller), "expires": caller.expires_at_ms and time_text(caller.expires_at_ms)}
    row["principal"] = user_label(caller.principal, caller.display_name)
    invocation.output.show(document(caller), Table(_COLUMNS, [row]))
    if invocation.output.prints_tables:
        for group in caller.user_groups:
            invocation.output.line(f"member of {GROUP_PREFIX}{group}")
        invocation.output.note(
            f"this listener has authentication.mode={caller.authentication_mode} and "
            f"authorization.mode={caller.authorization_mode}"
        )
