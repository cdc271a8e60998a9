"""The public ``SecurityService``. The node that a client calls validates the request and hashes its
secrets, so the controller and the Raft log never see a password or a token."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from typing import Any

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata import adopted_grants
from millstream_metadata import security_records as records
from millstream_metadata.image import Image
from millstream_metadata.security import acls
from millstream_metadata.security.acl_index import allows
from millstream_metadata.security.log_topics import LOG_TOPICS_NAME, ClusterLogTopics
from millstream_metadata.security.principals import NO_GROUPS, principal_text
from millstream_metadata.security_state import USER_PREFIX, QuotaEntity, SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import (
    AlterCatalog,
    AlterSecurity,
    ExecuteRequest,
)
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.runtime.network.addresses import client_host
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.audit import Audit, Names, clipped, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication import scram
from millstream_server.security.authentication.tokens import new_token, token_id_of
from millstream_server.security.authorization.permissions import (
    all_permissions,
    allowed_permissions,
)
from millstream_server.security.serving import acl_changes, changes, user_deletion
from millstream_server.security.serving.guard import Guard

_NAMED_RESOURCES_MAX = 1_000


class SecurityServicer:
    """Serves gRPC calls, and the equivalent requests of the Kafka port."""

    def __init__(
        self, plane: MetadataPlane, guard: Guard, clock: Clock, cluster_clock: Clock
    ) -> None:
        self._plane = plane
        self._guard = guard
        self._clock = clock
        self._cluster_clock = cluster_clock

    @property
    def reached_ms(self) -> int:
        """The latest expiry that has certainly passed. Credentials stop working by the machine's
        clock, but are deleted by this time, so that they work again once a wrong clock returns."""
        return min(self._clock.wall_ms(), self._cluster_clock.timeline().reached_ms)

    @property
    def log_topics(self) -> ClusterLogTopics:
        """The topics to which the ACLs for ``@logs`` apply."""
        return self._guard.authorizer.index.log_topics

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(SECURITY_SERVICE, self)

    async def describe_caller(
        self, request: pb.DescribeCallerRequest, caller: Caller
    ) -> pb.DescribeCallerResponse:
        """Return the caller's principal."""
        principal, login, config = (
            principal_text(caller.principal),
            caller.login,
            self._guard.config,
        )
        return pb.DescribeCallerResponse(
            principal=principal,
            method=login.method if login else "certificate" if caller.principal else "none",
            super_user=self._guard.authorizer.is_super_user(principal),
            expires_at_ms=login.expires_at_ms if login else 0,
            authentication_mode=caller.listener.authentication_mode,
            authorization_mode=config.authorization_mode,
            user_groups=sorted(caller.groups),
            display_name=login.display_name if login else "",
        )

    async def describe_permissions(
        self, request: pb.DescribePermissionsRequest, caller: Caller
    ) -> pb.DescribePermissionsResponse:
        """Return the caller's operations. It asks the ACLs directly, so no denial is logged."""
        for field, names in (("topics", request.topics), ("groups", request.groups)):
            if len(names) > _NAMED_RESOURCES_MAX:
                raise ServiceError(
                    Reason.INVALID_REQUEST, f"{field}: at most {_NAMED_RESOURCES_MAX} are accepted"
                )
        if not caller.access.enforced:
            return all_permissions(request)
        await self._newest_state()
        index, principal = self._guard.authorizer.index, principal_text(caller.principal)
        return await asyncio.to_thread(
            allowed_permissions, request, index, principal, caller.host, caller.groups
        )

    async def alter_user(
        self, request: pb.AlterUserRequest, caller: Caller
    ) -> pb.AlterUserResponse:
        """Set or delete the credentials of a user."""
        changes.check_user_change(request)
        state = await self.current_state()
        if request.password or request.salted_passwords:
            self._check_private(caller)
            self._guard.authenticator.local_users.check_may_become_local(request.name)
        hashed = {
            mechanism: await asyncio.to_thread(
                scram.new_credential,
                mechanism,
                request.password,
                state.credentials.get((request.name, mechanism)),
            )
            for mechanism in (scram.HASH_NAMES if request.password else ())
        }
        await self.commit(changes.user_change(state, request, hashed), caller)
        if state.has_password(request.name):
            return pb.AlterUserResponse()
        grants = changes.existing_grants(state, request.name)
        return pb.AlterUserResponse(created=True, existing_grants=grants)

    async def delete_user(
        self, request: pb.DeleteUserRequest, caller: Caller
    ) -> pb.DeleteUserResponse:
        """Delete the credentials and grants of a user, and disown the user's items. The revocation
        comes first, so that the user can neither add an item nor delay it by editing one."""
        image = await self._current_image()
        names = user_deletion.names_of(image.security, request.name)
        change = user_deletion.revocation(image.security, image.catalog, request.name)
        grants = _acl_texts(change.removed_acls)
        caller.add_to_audit({"token_ids": listed(change.removed_token_ids), **grants})
        await self.commit(change, caller)
        while items := user_deletion.disowning((await self._current_image()).catalog, names):
            write = ExecuteRequest(alter_catalog=AlterCatalog(change=items))
            await self._plane.execute(write, caller=caller)
        return pb.DeleteUserResponse(
            revoked_token_ids=change.removed_token_ids, deleted_acls=change.removed_acls
        )

    async def unbind_users(
        self, request: pb.UnbindUsersRequest, caller: Caller
    ) -> pb.UnbindUsersResponse:
        """Release names from their accounts at the identity provider."""
        state = await self.current_state()
        await self.commit(changes.unbinding(state, request.names, self._clock.wall_ms()), caller)
        return pb.UnbindUsersResponse()

    async def list_users(
        self, request: pb.ListUsersRequest, caller: Caller
    ) -> pb.ListUsersResponse:
        """Return the users that have a password, and those of the identity provider."""
        state = await self._newest_state()
        credentials = state.credentials
        response = pb.ListUsersResponse(
            provider_users=[
                records.provider_user_message(state.provider_users[name])
                for name in sorted(state.provider_users)
            ],
            local_names=sorted(state.local_names),
            provider_accounts=[
                records.account_message(state.provider_accounts[name])
                for name in sorted(state.provider_accounts)
            ],
        )
        for name, mechanism in sorted(credentials):
            if not response.users or response.users[-1].name != name:
                response.users.add(name=name)
            iterations = credentials[name, mechanism].iterations
            response.users[-1].credentials.add(mechanism=mechanism, iterations=iterations)
        return response

    async def create_token(
        self, request: pb.CreateTokenRequest, caller: Caller
    ) -> pb.CreateTokenResponse:
        """Issue a token."""
        self._check_private(caller)
        token_id, secret = new_token()
        state = await self.current_state()
        self._guard.authenticator.local_users.check_may_become_local(request.user)
        change = changes.token_creation(
            state, request, token_id, secret, self._clock.wall_ms(), reached_ms=self.reached_ms
        )
        caller.add_to_audit({"token_id": token_id})
        await self.commit(change, caller)
        return pb.CreateTokenResponse(
            token=change.tokens[0].token,
            secret=secret,
            existing_grants=changes.existing_grants(state, request.user),
        )

    async def revoke_token(
        self, request: pb.RevokeTokenRequest, caller: Caller
    ) -> pb.RevokeTokenResponse:
        """Revoke a token."""
        token_id = _revoked_id(request)
        if (token := (await self.current_state()).tokens.get(token_id)) is None:
            raise ServiceError(Reason.UNKNOWN_CREDENTIAL, f"no token has the id {token_id!r}")
        caller.add_to_audit({"user": token.user})
        await self.commit(ChangeSecurity(removed_token_ids=[token_id]), caller)
        return pb.RevokeTokenResponse()

    async def list_tokens(
        self, request: pb.ListTokensRequest, caller: Caller
    ) -> pb.ListTokensResponse:
        """Return all tokens."""
        tokens = (await self._newest_state()).tokens.values()
        ordered = sorted(
            tokens, key=lambda token: (token.user, token.created_at_ms, token.token_id)
        )
        return pb.ListTokensResponse(tokens=map(records.token_message, ordered))

    async def create_acls(
        self, request: pb.CreateAclsRequest, caller: Caller
    ) -> pb.CreateAclsResponse:
        """Add ACLs."""
        wanted = changes.valid_acls(request)
        change = acl_changes.creation(await self.current_state(), wanted, request.source)
        # A controller of the previous release would not check this.
        adopted_grants.check_version(change, self._plane.image.metadata_version)
        if change.ListFields():
            await self.commit(change, caller)
        return pb.CreateAclsResponse(created=change.acls)

    async def delete_acls(
        self, request: pb.DeleteAclsRequest, caller: Caller
    ) -> pb.DeleteAclsResponse:
        """Delete the ACLs that match the filters."""
        state = await self.current_state()
        found = await asyncio.to_thread(
            changes.matching_acls, state, request.filters, self.log_topics
        )
        change, deleted = acl_changes.deletion(state, found, request.source)
        if change.ListFields() and not request.validate_only:
            await self.commit(change, caller)
        return pb.DeleteAclsResponse(deleted=map(records.acl_message, deleted))

    async def list_acls(self, request: pb.ListAclsRequest, caller: Caller) -> pb.ListAclsResponse:
        """Return the ACLs that match a filter."""
        state = await self._newest_state()
        found = changes.matching_acls(state, [request.filter], self.log_topics)
        listed_acls = set(found)
        adopted = sorted(grant for grant in state.adopted_grants if grant.acl in listed_acls)
        return pb.ListAclsResponse(
            acls=map(records.acl_message, found),
            adopted_grants=map(records.adopted_grant_message, adopted),
        )

    async def check_access(
        self, request: pb.CheckAccessRequest, caller: Caller
    ) -> pb.CheckAccessResponse:
        """Explain the decision about one operation."""
        acls.check_principal(request.principal)
        acls.check_kinds(request.resource_type, request.operation)
        host = acls.checked_host(request.host)
        state = await self._newest_state()
        user = request.principal.removeprefix(USER_PREFIX)
        groups = frozenset(request.user_groups)
        if not groups and user != request.principal:
            groups = state.current_groups(user, self._clock.wall_ms()) or NO_GROUPS
        authorizer = self._guard.authorizer
        response = pb.CheckAccessResponse(authorization_mode=self._guard.config.authorization_mode)
        question = request.principal, host, request.operation
        kind, name = request.resource_type, request.resource_name
        if kind == pb.ACL_RESOURCE_TYPE_TOPIC and name == LOG_TOPICS_NAME:
            rule = authorizer.index.deciding_rule_for_all(*question, name, groups)
            missing = ", ".join(
                pattern
                for pattern in self.log_topics.patterns
                if not allows(authorizer.index.deciding_rule_for_all(*question, pattern, groups))
            )
            resource = f"these log topics: {missing}"
        else:
            rule = authorizer.index.deciding_rule(*question, kind, name, groups)
            resource = acls.resource_text(kind, name)
        if authorizer.is_super_user(request.principal):
            response.allowed, response.explanation = True, f"{request.principal} is a super user"
        elif rule is None:
            response.explanation = (
                f"no ACL allows {request.principal} {acls.operation_name(request.operation)} on "
                + resource
                + (f" (user groups: {', '.join(listed(sorted(groups)))})" if groups else "")
            )
        else:
            response.allowed = allows(rule)
            response.explanation = f"this ACL applies: {acls.acl_text(rule)}"
            response.acl.CopyFrom(records.acl_message(rule))
        return response

    async def alter_quotas(
        self, request: pb.AlterQuotasRequest, caller: Caller
    ) -> pb.AlterQuotasResponse:
        """Set and remove the quotas of an entity."""
        change = changes.quota_change(request)
        if not request.validate_only:
            await self.commit(change, caller)
        return pb.AlterQuotasResponse()

    async def list_quotas(
        self, request: pb.ListQuotasRequest, caller: Caller
    ) -> pb.ListQuotasResponse:
        """Return all quotas."""
        limits: dict[QuotaEntity, dict[str, float]] = defaultdict(dict)
        for (entity, key), value in (await self._newest_state()).quotas.items():
            limits[entity][key] = value
        return pb.ListQuotasResponse(
            quotas=[
                pb.Quota(entity=records.entity_message(entity), limits=limits[entity])
                for entity in sorted(limits, key=records.entity_order)
            ]
        )

    def _check_private(self, caller: Caller) -> None:
        if not self._guard.authenticator.is_private(caller):
            host = client_host(caller.connection)
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                "passwords and tokens need TLS, unless the client connects to an advertised "
                f"loopback address, and this connection comes from {host}: use a listener "
                "with TLS (for the first user, log in there with the token in admin.token.file), "
                "or set plaintext.credentials.allow=true on the nodes",
            )

    async def _newest_state(self) -> SecurityState:
        """Return the state for a read, which may be stale while the quorum is unreachable."""
        await self._guard.images.catch_up()
        return (await self._plane.wait_for_version(1)).security

    async def current_state(self) -> SecurityState:
        """Return the state that a change is based on. Raises ServiceError."""
        return (await self._current_image()).security

    async def _current_image(self) -> Image:
        if not self._plane.in_touch():
            raise out_of_touch()
        try:
            return await self._plane.read_barrier()
        except ServiceError as error:
            raise ServiceError(Reason.UNAVAILABLE, error.message, indeterminate=False) from None

    async def commit(self, change: ChangeSecurity, caller: Caller) -> None:
        """Store a change, and wait until this node has it. Raises ServiceError."""
        if not self._plane.in_touch():
            raise out_of_touch()
        write = ExecuteRequest(alter_security=AlterSecurity(change=change))
        response = await self._plane.execute(write, caller=caller)
        with suppress(ServiceError):  # the change is committed in any case
            await self._plane.wait_for_version(response.version)


def _revoked_id(request: pb.RevokeTokenRequest) -> str:
    """A leaked secret is accepted in place of the id, and must not appear in errors or logs."""
    return token_id_of(request.token_id) or request.token_id[: len("0123456789abcdef")]


def _altered_user(request: pb.AlterUserRequest, names: Names) -> dict[str, Any]:
    sets = bool(request.password or request.salted_passwords)
    return {"user": clipped(request.name), "change": "set" if sets else "delete"}


def _acl_texts(messages: Any, source: str = "") -> dict[str, Any]:
    texts = listed(" ".join(str(message).split()) or "all" for message in messages)
    return {"acls": texts, "acl_source": clipped(source)} if source else {"acls": texts}


def _altered_quotas(request: pb.AlterQuotasRequest, names: Names) -> dict[str, Any]:
    return {
        "entity": clipped(" ".join(str(request.entity).split())),
        "quotas": listed(f"{key}={value:g}" for key, value in request.set.items()),
        "quotas_unset": listed(request.unset),
    }


def _on_cluster(
    method: str, handler: Any, operation: Operation, details: Any = None, **options: Any
) -> MethodRow:
    audit = None if details is None else Audit(details=details)
    return MethodRow(method, handler, operation, always(CLUSTER), audit, **options)


SECURITY_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["SecurityService"],
    MethodRow(
        "DescribeCaller",
        SecurityServicer.describe_caller,
        Operation.NONE,
        always(),
        probes_login=True,
    ),
    MethodRow(
        "DescribePermissions", SecurityServicer.describe_permissions, Operation.NONE, always()
    ),
    _on_cluster("AlterUser", SecurityServicer.alter_user, Operation.ALTER, _altered_user),
    _on_cluster(
        "DeleteUser",
        SecurityServicer.delete_user,
        Operation.ALTER,
        lambda request, _: {"user": clipped(request.name)},
    ),
    _on_cluster(
        "UnbindUsers",
        SecurityServicer.unbind_users,
        Operation.ALTER,
        lambda request, _: {"users": listed(request.names)},
    ),
    _on_cluster("ListUsers", SecurityServicer.list_users, Operation.DESCRIBE),
    _on_cluster(
        "CreateToken",
        SecurityServicer.create_token,
        Operation.ALTER,
        lambda request, _: {"user": clipped(request.user), "lifetime_ms": request.lifetime_ms},
    ),
    _on_cluster(
        "RevokeToken",
        SecurityServicer.revoke_token,
        Operation.ALTER,
        lambda request, _: {"token_id": _revoked_id(request)},
    ),
    _on_cluster("ListTokens", SecurityServicer.list_tokens, Operation.DESCRIBE),
    _on_cluster(
        "CreateAcls",
        SecurityServicer.create_acls,
        Operation.ALTER,
        lambda request, _: _acl_texts(request.acls, request.source),
    ),
    _on_cluster(
        "DeleteAcls",
        SecurityServicer.delete_acls,
        Operation.ALTER,
        lambda request, _: _acl_texts(request.filters, request.source),
    ),
    _on_cluster("ListAcls", SecurityServicer.list_acls, Operation.DESCRIBE),
    _on_cluster("CheckAccess", SecurityServicer.check_access, Operation.DESCRIBE),
    # Throttling must not prevent the repair of a wrong quota.
    _on_cluster(
        "AlterQuotas",
        SecurityServicer.alter_quotas,
        Operation.ALTER_CONFIGS,
        _altered_quotas,
        quotas=None,
    ),
    _on_cluster(
        "ListQuotas", SecurityServicer.list_quotas, Operation.DESCRIBE_CONFIGS, quotas=None
    ),
)
