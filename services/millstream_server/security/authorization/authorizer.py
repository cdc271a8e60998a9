"""The one check that decides whether a caller may perform an operation, for all protocols."""

from collections.abc import Mapping, Sequence

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.acls import CLUSTER_NAME, operation_name, resource_text
from millstream_metadata.security.aliases import Aliases
from millstream_metadata.security.log_topics import DEFAULT_TRACE_TOPIC, ClusterLogTopics
from millstream_metadata.security.principals import ADMIN_NAME, NODE_NAME, principal_text
from millstream_metadata.security_state import Acl
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.rpc.access import (
    UNRESTRICTED,
    Access,
    Operation,
    Resource,
    ResourceType,
)
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.config import SecurityConfig

_ACL_TYPES: Mapping[ResourceType, int] = {
    ResourceType.TOPIC: pb.ACL_RESOURCE_TYPE_TOPIC,
    ResourceType.GROUP: pb.ACL_RESOURCE_TYPE_GROUP,
    ResourceType.CLUSTER: pb.ACL_RESOURCE_TYPE_CLUSTER,
    ResourceType.TRANSACTIONAL_ID: pb.ACL_RESOURCE_TYPE_TRANSACTIONAL_ID,
}
# A client looks up a topic or group before it uses it, so DESCRIBE is the first denial that it
# receives. These hints depend only on the type, and therefore reveal nothing about the resource.
_DESCRIBE_HINTS: Mapping[ResourceType, str] = {
    ResourceType.TOPIC: "; producing needs WRITE and consuming needs READ, which include DESCRIBE",
    ResourceType.GROUP: "; consuming in a group needs READ, which includes DESCRIBE",
    ResourceType.TRANSACTIONAL_ID: "; transactions need WRITE, which includes DESCRIBE",
}
# The limits on the decisions that one call remembers.
_DECISIONS_MAX = 20_000
_NAME_LENGTH_MAX = 255

_AccessCheck = tuple[ResourceType, str | bytes, Operation | None]


class Authorizer:
    """The ACLs of the node's image. Runs on the event loop."""

    def __init__(
        self,
        config: SecurityConfig,
        plane: MetadataPlane,
        images: FreshImages,
        audit: SecurityAudit,
    ) -> None:
        self.plane = plane
        self.images = images
        self.audit = audit
        self.enforces = config.authorization_mode == "enforce"
        self.is_on = config.authorization_mode != "off"
        #: How long the stored user groups of an alert rule's owner apply.
        self.groups_lifetime_ms = config.groups_lifetime_ms
        self._super_users = config.super_users | set(map(principal_text, (ADMIN_NAME, NODE_NAME)))
        self._acls: frozenset[Acl] = frozenset()
        self._own_log_topics = config.log_topics
        self._has_provider = bool(config.issuer)
        self._syslog_user = config.syslog_user
        #: Replaced whenever the ACLs, the aliases or the log topics change.
        self.index = AclIndex((), ClusterLogTopics.of((), config.log_topics))

    def update(self, image: Image) -> None:
        """Use the ACLs and the log topics of a new image."""
        patterns = self._own_log_topics
        if image.stores_spans_by_default:
            patterns += (DEFAULT_TRACE_TOPIC,)
        log_topics = ClusterLogTopics.of(image.nodes.values(), patterns)
        aliases = Aliases.of(image.security, self._syslog_user) if self._has_provider else None
        if (
            image.security.acls is not self._acls
            or log_topics != self.index.log_topics
            or aliases != self.index.aliases
        ):
            self._acls = image.security.acls
            self.index = AclIndex(self._acls, log_topics, aliases)

    def is_super_user(self, principal: str) -> bool:
        """Return True if ACLs do not apply to a principal, given as ``User:NAME``."""
        return principal in self._super_users

    def access_of(self, caller: Caller, action: str, operation: Operation) -> Access:
        """Return the access for calls of one row. ``action`` names the row in the audit log."""
        if not self.is_on or self.is_super_user(principal_text(caller.principal)):
            return UNRESTRICTED
        return CallAccess(self, caller, action, operation)


class CallAccess(Access):
    """Remembers its decisions. This makes repeated checks cheap, and shows which open calls a
    change of the ACLs affects."""

    restricted = True

    def __init__(
        self, authorizer: Authorizer, caller: Caller, action: str, operation: Operation
    ) -> None:
        self.enforced = authorizer.enforces
        self._authorizer = authorizer
        self._caller = caller
        self._action = action
        self._operation = operation
        self._principal = principal_text(caller.principal)
        self._host = caller.host
        # The decisions, and the ACLs that they are based on.
        self._decisions: dict[_AccessCheck, bool] = {}
        self._index = authorizer.index
        # The first permission that was lost since it was used.
        self._lost: _AccessCheck | None = None
        # True if a decision has changed, or may have changed because it was not remembered.
        self._changed = False
        self._forgot = False
        self._is_resumable = False

    def relevant_groups(self, user_groups: frozenset[str]) -> frozenset[str]:
        """Return those of the caller's user groups that an ACL names."""
        return user_groups & self._authorizer.index.groups

    def allow_resumption(self) -> None:
        """Make a change of the permissions end this call with a retriable error."""
        self._is_resumable = True

    def denial(
        self, kind: ResourceType, name: str | bytes | None, operation: Operation | None = None
    ) -> ServiceError | None:
        """Return the error for a resource that the caller has named, or None if it is allowed. A
        denial is written to the audit log."""
        if self._index is not self._authorizer.index:
            self._review()
        if name is None or self._decisions.get((kind, name, operation)):
            return None
        access_check = kind, name, operation
        allowed = self._decide(access_check)
        if allowed is False:
            self._report(access_check)
        if allowed or not self.enforced:
            return None
        if allowed is not None:
            return self._error(access_check)
        if isinstance(name, bytes):
            return ServiceError(Reason.UNKNOWN_TOPIC, f"no topic has the id {name.hex()}")
        return ServiceError(
            Reason.UNAVAILABLE, "the node has not loaded the ACLs yet", indeterminate=False
        )

    def permits(
        self, kind: ResourceType, name: str | bytes, operation: Operation | None = None
    ) -> bool:
        """Return True if a listing or a pattern may select this resource. While ACLs are not
        enforced, it always may."""
        access_check = kind, name, operation
        allowed = self._decide(access_check)
        if self.enforced:
            return bool(allowed)
        # Operators need to know which searches will lose topics, but not about each listing.
        if allowed is False and (operation or self._operation) is not Operation.DESCRIBE:
            self._report(access_check)
        return True

    async def check(self, resources: Sequence[Resource]) -> None:
        """Raise the first denial of these resources, after the image has caught up with the
        quorum."""
        doubtful = [resource for resource in resources if not self._is_allowed(resource)]
        if not doubtful:
            return
        # An ACL or a topic may have just been created through another node.
        is_current = self.enforced and await self._authorizer.images.catch_up()
        for resource in doubtful:
            error = self.denial(*resource)
            # A topic id that the current image lacks can never become known.
            if error is not None and not (is_current and error.reason is Reason.UNKNOWN_TOPIC):
                raise error

    def change(self, *, resumable: bool) -> ServiceError | None:
        """Return the error that ends an open call after a change of the ACLs, if it is affected.
        A ``resumable`` call also ends if it has gained a permission that it had asked for."""
        if self._index is not self._authorizer.index:
            self._review()
        if not self.enforced:
            return None
        resumable |= self._is_resumable
        if self._lost is not None and not resumable:
            self._report(self._lost)
            return self._error(self._lost)
        if self._changed and (resumable or self._forgot):
            return ServiceError(
                Reason.UNAVAILABLE, f"the permissions of {self._principal} have changed: call again"
            )
        return None

    def repeat_reports(self) -> None:
        """In audit mode, log again what an open call would be denied."""
        if self._index is not self._authorizer.index:
            self._review()
        for access_check, allowed in self._decisions.items():
            if not allowed and (access_check[2] or self._operation) is not Operation.DESCRIBE:
                self._report(access_check)

    def _is_allowed(self, resource: Resource) -> bool:
        kind, name, operation = resource
        return name is None or bool(self._decide((kind, name, operation)))

    def _decide(self, access_check: _AccessCheck) -> bool | None:
        """Return whether the ACLs allow an operation, or None if the image does not show that."""
        if self._index is not self._authorizer.index:
            self._review()
        allowed = self._decisions.get(access_check)
        if allowed is None and (allowed := self._evaluate(access_check)) is not None:
            if len(self._decisions) < _DECISIONS_MAX and len(access_check[1]) <= _NAME_LENGTH_MAX:
                self._decisions[access_check] = allowed
            else:
                self._forgot = True
        return allowed

    def _evaluate(self, access_check: _AccessCheck) -> bool | None:
        kind, name, operation = access_check
        image = self._authorizer.plane.image
        if not image.version:
            return None
        if isinstance(name, bytes):
            if name not in image.topics:
                return None
            name = image.topics[name].name
        rule = self._index.deciding_rule(
            self._principal,
            self._host,
            operation or self._operation,
            _ACL_TYPES[kind],
            name,
            self._caller.groups,
        )
        return allows(rule)

    def _review(self) -> None:
        self._index = self._authorizer.index
        self._changed |= self._forgot
        for access_check, before in self._decisions.items():
            allowed = self._evaluate(access_check)
            if allowed is not None and allowed != before:
                self._decisions[access_check], self._changed = allowed, True
                if before:
                    self._lost = self._lost or access_check

    def _name_of(self, name: str | bytes) -> str:
        if isinstance(name, str):
            return name
        topic = self._authorizer.plane.image.topics.get(name)
        return name.hex() if topic is None else topic.name

    def _report(self, access_check: _AccessCheck) -> None:
        kind, name, operation = access_check
        self._authorizer.audit.denied(
            self._caller._replace(access=self),
            self._action,
            operation_name(operation or self._operation),
            resource_text(_ACL_TYPES[kind], self._name_of(name)),
            enforced=self.enforced,
        )

    def _error(self, access_check: _AccessCheck) -> ServiceError:
        kind, name, operation = access_check
        if isinstance(name, bytes) and not self._evaluate((kind, name, Operation.DESCRIBE)):
            shown, resource = name.hex(), f"the topic with id {name.hex()}"
        else:
            shown = CLUSTER_NAME if kind is ResourceType.CLUSTER else self._name_of(name)
            resource = resource_text(_ACL_TYPES[kind], shown)
        wanted = operation_name(operation or self._operation)
        if wanted == Operation.IDEMPOTENT_WRITE.name:
            resource += ", or WRITE on any topic"
        elif wanted == Operation.DESCRIBE.name:
            resource += _DESCRIBE_HINTS.get(kind, "")
        return ServiceError(
            Reason.PERMISSION_DENIED,
            f"{self._principal} does not have the permission {wanted} on {resource}",
            {
                "principal": self._principal,
                "operation": wanted,
                "resource_type": kind.value,
                "resource": shown,
            },
        )
