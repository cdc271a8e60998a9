"""Plans and then makes the changes to users and ACLs for ``millstream cluster apply``."""

from collections.abc import Mapping, Sequence
from itertools import batched

from millstream import Acl, Admin
from millstream.shared.wording import counted
from millstream_metadata.metadata_version import GRANT_SOURCES_VERSION
from millstream_server.cli.commands.declarative.access_plan import AclPlan, compare_acls
from millstream_server.cli.commands.security import acl_output
from millstream_server.cli.commands.security.resources import USER_PREFIX
from millstream_server.cli.commands.security.users import check_lockout, warn_if_unknown
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.security.serving.limits import ACLS_PER_REQUEST_MAX


def plan_acls(
    invocation: Invocation, admin: Admin, acls: Sequence[Acl], users: Sequence[str], source: str
) -> AclPlan:
    """Compare the declared ACLs with the cluster's, and change nothing."""
    if not (acls or users or source):
        return AclPlan()
    # An upgrade may hold the version for days, and the rest of the file must apply meanwhile.
    if source and admin.describe_quorum().metadata_version < GRANT_SOURCES_VERSION:
        invocation.output.warn(
            "warning: the file adopts and revokes no grants before the cluster has metadata "
            f"version {GRANT_SOURCES_VERSION}: apply it again when the upgrade is final"
        )
        source = ""
    return compare_acls(acls, users, source, admin.list_acl_sources())


def access_risks(plan: AclPlan) -> list[str]:
    """Describe the revocations, which need a confirmation."""
    if not plan.revoked:
        return []
    count = counted(len(plan.revoked), "grant")
    return [f"The file would revoke {count} that it now omits:{acl_output.acl_lines(plan.revoked)}"]


def apply_access(
    invocation: Invocation,
    admin: Admin,
    plan: AclPlan,
    acls: Sequence[Acl],
    passwords: Mapping[str, str],
) -> None:
    """Add the users and ACLs, and report the ACLs that the file lacks."""
    output = invocation.output
    # A new user must not be able to log in before its denials exist. The grants come last, so that
    # they do not reach a user of single sign-on, whose name the cluster rejects.
    _add(invocation, admin, "add", _with_permission(plan.missing, "DENY"), plan.source)
    _apply_passwords(invocation, admin, passwords)
    _add(invocation, admin, "add", _with_permission(plan.missing, "ALLOW"), plan.source)
    _add(invocation, admin, "adopt", plan.adopted, plan.source)
    if grants := _with_permission(plan.undeclared, "ALLOW"):
        output.note(
            "warning: these ACLs are not declared, and apply until you run `millstream acl delete`:"
            f"{acl_output.acl_lines(grants)}"
        )
    if denials := _with_permission(plan.undeclared, "DENY"):
        output.note(f"these denials are not declared, and stay:{acl_output.acl_lines(denials)}")
    acl_output.warn_of_mistakes(output, acls)
    acl_output.warn_if_unenforced(output, admin.describe_caller().authorization_mode)
    for principal in sorted({acl.principal for acl in acls}):
        name = principal.removeprefix(USER_PREFIX)
        if principal.startswith(USER_PREFIX) and name not in passwords:
            warn_if_unknown(output, admin, name)


def release_grants(invocation: Invocation, admin: Admin, plan: AclPlan) -> None:
    """Release the grants that the source now omits, which revokes those without another source."""
    revoked = plan.revoked
    if not invocation.dry_run:
        revoked = [
            acl
            for batch in batched((*plan.shared, *plan.revoked), ACLS_PER_REQUEST_MAX, strict=False)
            for acl in admin.delete_acls(batch, source=plan.source)
        ]
    if revoked:
        verb = "would revoke" if invocation.dry_run else "revoked"
        invocation.output.note(f"{verb} these grants:{acl_output.acl_lines(revoked)}")
    if plan.shared:
        invocation.output.note(
            "warning: these omitted grants stay, because another source declares them:"
            f"{acl_output.acl_lines(plan.shared)}"
        )


def _with_permission(acls: Sequence[Acl], permission: str) -> list[Acl]:
    return [acl for acl in acls if acl.permission == permission]


def _add(invocation: Invocation, admin: Admin, verb: str, acls: Sequence[Acl], source: str) -> None:
    if not acls:
        return
    if not invocation.dry_run:
        for batch in batched(acls, ACLS_PER_REQUEST_MAX, strict=False):
            admin.create_acls(batch, source=source)
    action = f"would {verb}" if invocation.dry_run else f"{verb}ed"
    invocation.output.note(f"{action} these ACLs:{acl_output.acl_lines(acls)}")


def _apply_passwords(invocation: Invocation, admin: Admin, passwords: Mapping[str, str]) -> None:
    for name in passwords:
        check_lockout(invocation, admin, name)
    if invocation.dry_run:
        existing = {user.name for user in admin.list_users()}
        for name in passwords:
            state = "exists; a dry run cannot check whether its password would change"
            invocation.output.note(
                f"user {name} {state if name in existing else 'could be created'}"
            )
        return
    for name, password in passwords.items():
        if admin.alter_user(name, password=password):
            invocation.output.note(f"user {name} created")
        else:
            invocation.output.note(f"user {name} has the declared password")
