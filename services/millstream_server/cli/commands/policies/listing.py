"""The commands that list and describe policies and detectors."""

from dataclasses import replace

from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.commands.policies import options, reports
from millstream_server.cli.invocation.invocation import Invocation


def list_policies(invocation: Invocation) -> None:
    """List the policies, and the lines that each has masked or dropped."""
    with invocation.admin() as admin:
        infos = admin.list_policies()
        label = user_labels(invocation.output, admin)
        labelled = [replace(info, updated_by=label(info.updated_by)) for info in infos]
        reports.show_policies(invocation.output, labelled)


def describe(invocation: Invocation, name: options.Name) -> None:
    """Show a policy's definition and its counts."""
    with invocation.admin() as admin:
        info = admin.describe_policy(name)
        label = user_labels(invocation.output, admin)
        reports.show_policy(invocation.output, replace(info, updated_by=label(info.updated_by)))


def list_detectors(invocation: Invocation) -> None:
    """List the kinds of secrets that `--mask` can find."""
    with invocation.admin() as admin:
        reports.show_detectors(invocation.output, admin.list_detectors())
