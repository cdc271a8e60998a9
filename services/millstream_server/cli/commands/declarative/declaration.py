"""Parses the file of ``millstream cluster apply``, and compares its topics with existing topics."""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Literal

from msgspec import Meta, field

from millstream import Acl, Parser, Policy, TopicInfo
from millstream.shared.units import without_unit
from millstream_metadata.security.acls import normalized_host
from millstream_metadata.security.principals import check_text
from millstream_metadata.security_records import ITEMS_MAX
from millstream_metadata.topics.dead_letter_sources import DEAD_LETTER_SOURCES_KEY
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES, QUEUES
from millstream_protocol.errors import ServiceError
from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.commands.alerts.rule_file import RuleFile
from millstream_server.cli.commands.dashboards.dashboard_file import DeclaredDashboard
from millstream_server.cli.commands.policies.options import kept_share_of
from millstream_server.cli.commands.security.resources import (
    check_applies,
    parse_operations,
    parse_principal,
    parse_resources,
)
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.yaml_file import YamlMapping, parse_yaml

_EXACT_FLOAT_MAX = 2**53
# These list topics or queues, whose names may look like numbers, as 2026_01 does.
_NAME_SETTINGS = (DEAD_LETTER_SOURCES_KEY.name, DEAD_LETTER_QUEUES, QUEUES)
_Count = Annotated[int, Meta(ge=1, lt=2**31)]


class DeclaredTopic(YamlMapping, frozen=True):
    """A topic. An omitted count is 0: the default for a new topic, and any for an existing one."""

    name: str
    partitions: _Count = 0
    replication_factor: _Count = 0
    settings: dict[str, str] = field(default_factory=dict)

    def missing_settings(self, existing: TopicInfo | None) -> dict[str, str]:
        """Return the declared values that the topic does not have yet."""
        current = existing.configs if existing else {}
        texts = {key: _as_stored(key, value) for key, value in self.settings.items()}
        return {key: text for key, text in texts.items() if current.get(key) != text}

    def conflicts(self, existing: TopicInfo) -> Iterator[str]:
        """Describe the differences that applying the declaration cannot remove."""
        count = len(existing.partitions)
        if 0 < self.partitions < count:
            yield f"{self.name} has {count} partitions, and cannot shrink to {self.partitions}"
        factor = min(
            len(partition.replica_ids) - len(partition.removing_replica_ids)
            for partition in existing.partitions
        )
        if self.replication_factor not in (0, factor):
            yield (
                f"{self.name} has the replication factor {factor}, not {self.replication_factor}: "
                "change it with `millstream partition reassign` first"
            )


def _as_stored(setting: str, text: str) -> str:
    """Spell a value as brokers store it, so that an unchanged setting is not applied again."""
    if setting in _NAME_SETTINGS:
        return text
    if text.lower() in ("true", "false"):
        return text.lower()
    with suppress(ValueError):
        return str(int(text))
    try:
        number = float(text)
    except ValueError:
        return without_unit(setting, text)
    # Helm's templates write 604800000 as 6.048e+08.
    is_whole = "e" in text.lower() and number.is_integer() and abs(number) <= _EXACT_FLOAT_MAX
    return str(int(number) if is_whole else number)


class DeclaredUser(YamlMapping, frozen=True):
    """A user with a password."""

    name: str
    password_file: str


class DeclaredAcls(YamlMapping, frozen=True):
    """The arguments of one ``millstream acl allow`` or ``millstream acl deny``. So ``user`` can be
    ``Group:NAME``, and ``groups`` are consumer groups."""

    user: str
    operations: Annotated[tuple[str, ...], Meta(min_length=1)]
    topics: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    transactional_ids: tuple[str, ...] = ()
    cluster: bool = False
    permission: Literal["allow", "deny"] = "allow"
    host: str = "*"

    def expanded(self) -> Iterator[Acl]:
        """Yield an ACL for each resource and operation. Raises UsageError."""
        resources = parse_resources(self.topics, self.groups, self.transactional_ids, self.cluster)
        if not resources:
            raise UsageError(
                f"an ACL of {self.user} needs topics, groups, transactionalIds or cluster"
            )
        try:
            host = self.host if self.host == "*" else normalized_host(self.host)
        except ValueError:
            raise UsageError(f"the host {self.host!r} is not a single IP address") from None
        principal, permission = parse_principal(self.user), self.permission.upper()
        for resource in resources:
            for operation in parse_operations(self.operations):
                check_applies(operation, resource)
                yield Acl(principal, operation, *resource, permission=permission, host=host)


class DeclaredParser(YamlMapping, frozen=True):
    """A parser. The keys are the options of ``millstream parser create``."""

    name: str
    topics: str | tuple[str, ...] = ()
    where: str = ""
    pattern: str = ""
    regex: str = ""
    nginx: str = ""
    python: str = ""
    logback: str = ""
    time_layout: str = ""
    timezone: str = ""
    levels: dict[str, str] = field(default_factory=dict)

    def resolved(self) -> Parser:
        """Return the parser."""
        return Parser(
            self.name,
            topics=split(self.topics),
            where=self.where,
            pattern=self.pattern,
            regex=self.regex,
            nginx=self.nginx,
            python=self.python,
            logback=self.logback,
            time_layout=self.time_layout,
            time_zone=self.timezone,
            levels=self.levels,
        )


class DeclaredPolicy(YamlMapping, frozen=True):
    """A policy. The keys correspond to the arguments of ``millstream policy create``."""

    name: str
    topics: str | tuple[str, ...]
    where: str = ""
    mask: str | tuple[str, ...] = ()
    fields: str | tuple[str, ...] = ()
    regexes: str | tuple[str, ...] = ()
    hash: bool = False
    pass_binary: bool = False
    drop: bool = False
    sample: str | None = None

    def resolved(self) -> Policy:
        """Return the policy. Raises UsageError."""
        kept_share = None
        if self.sample is not None:
            kept_share = kept_share_of(self.sample, f"the sample of the policy {self.name}")
        return Policy(
            self.name,
            split(self.topics),
            where=self.where,
            mask=split(self.mask),
            mask_fields=split(self.fields),
            mask_regexes=self.regexes,
            hash=self.hash,
            pass_binary=self.pass_binary,
            drop=self.drop,
            sample=kept_share,
        )


class DeclaredAlerts(RuleFile, frozen=True):
    """The content of a rule file, and how it is applied."""

    prune: bool = False
    adopt: bool = False


class Declaration(YamlMapping, frozen=True):
    """The topics, users, ACLs, parsers, policies, alerts and dashboards of a cluster. ``source``
    is the name under which the file adopts its grants."""

    source: str = ""
    topics: tuple[DeclaredTopic, ...] = ()
    users: tuple[DeclaredUser, ...] = ()
    acls: tuple[DeclaredAcls, ...] = ()
    parsers: tuple[DeclaredParser, ...] = ()
    policies: tuple[DeclaredPolicy, ...] = ()
    alerts: DeclaredAlerts = DeclaredAlerts()
    dashboards: tuple[DeclaredDashboard, ...] = ()

    def expanded_acls(self) -> list[Acl]:
        """Return the distinct ACLs. Raises UsageError."""
        acls = list(dict.fromkeys(acl for entry in self.acls for acl in entry.expanded()))
        if len(acls) > ITEMS_MAX:
            raise UsageError(
                f"the file declares {len(acls)} ACLs, one for each resource and operation, but a "
                f"cluster can have at most {ITEMS_MAX}: use prefixes such as shop.*"
            )
        return acls


def parse_declaration(content: bytes, source: str) -> Declaration:
    """Parse YAML or JSON. Raises UsageError."""
    declaration = parse_yaml(content, source, Declaration)
    for kind, entries in (("topic", declaration.topics), ("user", declaration.users)):
        for name, count in Counter(entry.name for entry in entries).items():
            if count > 1:
                raise UsageError(f"{source} declares the {kind} {name} {count} times")
    try:
        check_text("the source", declaration.source)
    except ServiceError as error:
        raise UsageError(f"{source}: {error.message}") from None
    _check_compacted_topics(declaration, source)
    return declaration


def _check_compacted_topics(declaration: Declaration, source: str) -> None:
    """A broker rejects a drop or a sample of a compacted topic, but only once the topic exists."""
    compacted = {
        topic.name
        for topic in declaration.topics
        if "compact" in topic.settings.get("cleanup.policy", "")
    }
    for policy in declaration.policies:
        named = compacted.intersection(split(policy.topics))
        if named and (policy.drop or policy.sample is not None):
            raise UsageError(
                f"{source}: the policy {policy.name} names the compacted topic {min(named)}, and "
                "drops and samples skip such topics"
            )
