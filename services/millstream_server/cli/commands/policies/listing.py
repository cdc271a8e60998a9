"""The commands that list and describe policies and detectors."""

from millstream_server.cli.commands.policies import options, reports
from millstream_server.cli.invocation.invocation import Invocation


def list_policies(invocation: Invocation) -> None:
    """List the policies, and the lines that each has masked or dropped."""
    with invocation.admin() as admin:
        reports.show_policies(invocation.output, admin.list_policies())


def describe(invocation: Invocation, name: options.Name) -> None:
    """Show a policy's definition and its counts."""
    with invocation.admin() as admin:
        reports.show_policy(invocation.output, admin.describe_policy(name))


def list_detectors(invocation: Invocation) -> None:
    """List the kinds of secrets that `--mask` can find."""
    with invocation.admin() as admin:
        reports.show_detectors(invocation.output, admin.list_detectors())
