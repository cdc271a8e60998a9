"""The alert rules in the catalog."""

import secrets
from collections.abc import Iterator
from copy import deepcopy

from millstream.v1 import alert_service_pb2 as pb
from millstream_metadata.metadata_version import BELOW_RULES_VERSION, check_allowed
from millstream_metadata.security.principals import principal_text
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.kinds import selection_of, watches_lines
from millstream_server.alerts.owners import owner_caller, owner_of, rule_reader
from millstream_server.alerts.permissions import RulePermissions
from millstream_server.catalog.items import Items
from millstream_server.catalog.names import about, invalid
from millstream_server.catalog.permissions import CatalogPermissions, not_the_owner
from millstream_server.catalog.store import CatalogTransaction
from millstream_server.cluster.topic_scope import Scope, names_topic
from millstream_server.runtime.rpc.access import TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.gather.request import check_query
from millstream_server.search.language.parser import names_positions


class Rules(Items[pb.AlertRule, AlertRuleRecord]):
    """``request`` has the options with which rules are applied."""

    noun = "alert rule"
    collection = "rules"

    def __init__(
        self, transaction: CatalogTransaction, request: pb.ApplyAlertsRequest | None = None
    ) -> None:
        super().__init__(transaction)
        #: For each applied rule.
        self.warnings: dict[str, list[str]] = {}
        self._request = request or pb.ApplyAlertsRequest()
        self._owner = owner_of(transaction.caller, self.image.security)
        self._permissions = transaction.permissions
        self._rule_permissions = RulePermissions(transaction.permissions)
        added = (destination.name for destination in transaction.change.destinations)
        self._destinations = {*self.image.catalog.destinations, *added}

    def pruned(self) -> list[str]:
        """Return the names of the caller's rules that the request's source no longer has."""
        kept = {rule.name for rule in self._request.rules}
        return sorted(
            name
            for name, record in self.stored.items()
            if name not in kept
            and record.source == self._request.source
            and record.owner.user == self._owner.user
            and self._may_change(record)
        )

    def _is_visible(self, item: AlertRuleRecord) -> bool:
        owner = principal_text(item.owner.user)
        return self._rule_permissions.may_see(owner, selection_of(item.rule))

    def _may_change(self, item: AlertRuleRecord) -> bool:
        owner = principal_text(item.owner.user)
        return self._rule_permissions.may_change(owner, selection_of(item.rule))

    def _check_wanted(self, wanted: pb.AlertRule) -> None:
        with about(f"rule {wanted.name}"):
            if wanted.kind == pb.ALERT_KIND_BELOW:
                check_allowed("rules with below", BELOW_RULES_VERSION, self.image.metadata_version)
            self._permissions.check_reader(wanted.topics if watches_lines(wanted) else ())
            if not self._rule_permissions.may_change(
                self._permissions.principal, selection_of(wanted)
            ):
                raise ServiceError(
                    Reason.PERMISSION_DENIED,
                    "an anonymous client must be allowed to describe all that the rule can select",
                )
            for name in wanted.destinations:
                if name not in self._destinations:
                    known = ", ".join(sorted(self._destinations)[:20]) or "none"
                    raise invalid(f"there is no destination {name}; the cluster has: {known}")

    def _check_change(self, item: AlertRuleRecord) -> None:
        if not self._may_change(item):
            raise not_the_owner(f"rule {item.rule.name}")

    def _put(self, wanted: pb.AlertRule, old: AlertRuleRecord | None) -> bool:
        if old is None:
            new = AlertRuleRecord(
                rule=wanted,
                rule_id=secrets.token_hex(8),
                owner=self._owner,
                source=self._request.source,
                created_ms=self.transaction.now_ms,
                updated_ms=self.transaction.now_ms,
                names_positions=names_positions(wanted.query),
            )
        else:
            with about(f"rule {wanted.name}"):
                new = self._replacement(old, wanted)
        self.warnings[wanted.name] = list(self._warnings(new))
        if new == old:
            return False
        self.transaction.change.rules.append(new)
        return True

    def _replacement(self, old: AlertRuleRecord, rule: pb.AlertRule) -> AlertRuleRecord:
        request = self._request
        permissions = self._permissions
        owner = self._owner
        if not request.take_ownership and owner.user != old.owner.user:
            owner = old.owner
            if rule != old.rule and not self._rule_permissions.covers(selection_of(rule)):
                lack = (
                    "read all of its topics" if watches_lines(rule) else "see all that it watches"
                )
                raise ServiceError(
                    Reason.PERMISSION_DENIED,
                    f"it searches as {principal_text(owner.user)}, and {permissions.principal} "
                    f"may not {lack}; take it over with `millstream alert adopt`",
                )
        new = deepcopy(old)
        if rule.query != old.rule.query:
            new.names_positions = names_positions(rule.query)
        if (
            rule != old.rule
            or owner.user != old.owner.user
            or owner.has_stored_credentials != old.owner.has_stored_credentials
            or owner.is_provider_user != old.owner.is_provider_user
        ):
            new.rule.CopyFrom(rule)
            new.owner.CopyFrom(owner)
            new.updated_ms = max(self.transaction.now_ms, old.updated_ms + 1)
        return new

    def _warnings(self, record: AlertRuleRecord) -> Iterator[str]:
        rule = record.rule
        owner = principal_text(record.owner.user)
        yield from (hint.text for hint in check_query(rule.query))
        takes_over = self._request.prune or record != self.stored.get(rule.name)
        if takes_over and record.source and self._request.source not in ("", record.source):
            yield (
                f"The rule was created by {record.source}, which can still prune it. To move the "
                "rule, delete it and apply this file again."
            )
        if not rule.destinations:
            yield "The rule has no destination, so it notifies nobody."
        if not self._rule_permissions.may_see_results(owner, selection_of(rule)):
            return
        check = self._search_warnings if watches_lines(rule) else self._observer_warnings
        try:
            yield from check(record, owner)
        except ServiceError as error:
            yield f"{error.message[0].upper()}{error.message[1:]}."

    def _search_warnings(self, record: AlertRuleRecord, owner: str) -> Iterator[str]:
        from millstream_server.search.standing.reading.topics import RULE_OWNER

        access = self._caller_of(record, Operation.READ).access
        for name in filter(names_topic, record.rule.topics):
            if not access.permits(TOPIC, name):
                yield f"The rule's owner {owner} may not read the topic {as_code(name)}."
        scope = Scope(record.rule.topics, self.transaction.store.log_topics, access)
        scope.check(self.image, owner, with_patterns=True)
        yield from scope.hints(self.image, owner)
        yield from scope.permission_warnings(self.image, RULE_OWNER)

    def _observer_warnings(self, record: AlertRuleRecord, owner: str) -> Iterator[str]:
        store = self.transaction.store
        caller = self._caller_of(record, Operation.DESCRIBE)
        permissions = RulePermissions(
            CatalogPermissions(caller, store.authorizer.index, store.log_topics, self.image)
        )
        selection = selection_of(record.rule)
        permissions.check_observer(selection)
        if selection.kind != "health" and not permissions.covers(selection):
            yield f"The rule watches only the groups, queues and topics that {owner} may describe."
        if selection.topics:
            scope = Scope(selection.topics, store.log_topics, caller.access)
            scope.check(self.image, owner, with_patterns=True)

    def _caller_of(self, record: AlertRuleRecord, operation: Operation) -> Caller:
        authorizer = self.transaction.store.authorizer
        # The caller's own groups may not be stored yet.
        login = self.transaction.caller.login
        knows_groups = login is not None and not login.omits_groups
        if knows_groups and record.owner.is_provider_user and record.owner == self._owner:
            return rule_reader(self.transaction.caller, authorizer, operation)
        return owner_caller(record.owner, authorizer, self.transaction.now_ms, operation)
