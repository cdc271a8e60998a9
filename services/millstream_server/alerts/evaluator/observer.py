"""Evaluates the rules on consumers and on health.

At every second tick, the evaluator reads the lag of all groups and the state of all queues once, in
the node's name. Each rule then gets the consumers that it selects and that its owner may describe.
The health check costs more, and runs at every sixth tick, once for each owner. Only the sources
that some rule needs are read.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from contextlib import suppress
from functools import cache, partial

import structlog

from millstream.v1.group_coordinator_service_pb2 import DescribeLagResponse
from millstream.v1.monitoring_service_pb2 import HealthFinding
from millstream.v1.queue_service_pb2 import ListQueuesResponse
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertOwner
from millstream_server.alerts.decisions.machine import RuleMachine, internal_error
from millstream_server.alerts.decisions.observed.consumers import Backlogs, ConsumerKey, backlogs_of
from millstream_server.alerts.decisions.observed.dead_letters import dead_letter_reading
from millstream_server.alerts.decisions.observed.health import health_reading
from millstream_server.alerts.decisions.observed.waiting_records import waiting_reading
from millstream_server.alerts.decisions.reading import Reading, unobserved
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.evaluator.dead_letter_reader import DeadLetterReader
from millstream_server.alerts.kinds import CONSUMER_KINDS, GROUP_KINDS
from millstream_server.alerts.owners import expiry_warning, owner_caller
from millstream_server.alerts.permissions import RulePermissions, group_matcher
from millstream_server.catalog.permissions import CatalogPermissions
from millstream_server.cluster.topic_scope import Scope
from millstream_server.runtime.rpc.access import GROUP, TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.topic_patterns import ALL_TOPICS
from millstream_server.search.standing.windows.model import WindowGap

_log = structlog.get_logger()
_CONSUMER_TICKS = 2
_HEALTH_TICKS = 6


class ClusterObserver:
    """Reads the cluster's state, and passes it to the machines of the rules that observe it."""

    def __init__(
        self,
        context: AlertContext,
        machines: Mapping[str, RuleMachine],
        is_evaluating: Callable[[], bool],
        on_changes: Callable[[], None],
    ) -> None:
        self._context = context
        self._machines = machines
        self._is_evaluating = is_evaluating
        self._on_changes = on_changes
        self._letters = DeadLetterReader(context)
        self._definitions: set[tuple[str, int]] = set()
        self._wakers = (asyncio.Event(), asyncio.Event())
        # The ids of the rules that select no consumer, and of those that have logged an error.
        self._idle_ids: set[str] = set()
        self._logged_ids: set[str] = set()

    async def run(self) -> None:
        """Evaluate the rules until the task is cancelled."""
        consumers, health = self._wakers
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(
                self._repeat(self._read_consumers, CONSUMER_KINDS, _CONSUMER_TICKS, consumers)
            )
            tasks.create_task(self._repeat(self._read_health, {"health"}, _HEALTH_TICKS, health))

    def follow_rules(self) -> None:
        """Evaluate new and changed rules without waiting for the next reading."""
        rules = [machine.state.rule for machine in self._machines.values()]
        definitions = {(rule.rule_id, rule.updated_ms) for rule in rules if not rule.reads_lines}
        if not definitions <= self._definitions:
            for waker in self._wakers:
                waker.set()
        self._definitions = definitions
        self._idle_ids &= self._machines.keys()
        if not self._machines_of("dead_letters"):  # A later rule must not begin at old positions.
            self._letters = DeadLetterReader(self._context)

    def warnings(self, rule: EvaluatedRule) -> list[str]:
        """Return the warnings for the status of a rule."""
        owner = self._owner(rule)
        security = self._context.cluster.image.security
        warnings = [expiry_warning(owner, security, self._context.clock.wall_ms())] if owner else []
        if rule.rule_id in self._idle_ids:
            warnings.append("The rule selects no consumer at present.")
        return list(filter(None, warnings))

    async def _repeat(
        self, read: Callable[[], Awaitable[None]], kinds: Set[str], ticks: int, waker: asyncio.Event
    ) -> None:
        """Readings begin at multiples of their interval, so that the health check shares the lag
        and the queues with the rules on consumers."""
        interval_ms = ticks * self._context.config.interval_ms
        while True:
            left_ms = interval_ms - self._context.clock.wall_ms() % interval_ms
            with suppress(TimeoutError):
                async with asyncio.timeout((left_ms + 1) / 1000):
                    await waker.wait()
            waker.clear()
            try:
                if self._is_evaluating():
                    await read()
            except Exception as error:  # noqa: BLE001 - a source must not stop the other rules
                for machine in self._machines_of(*kinds):
                    self._note_bug(machine, error)

    def _machines_of(self, *kinds: str) -> list[RuleMachine]:
        return [machine for machine in self._machines.values() if machine.state.rule.kind in kinds]

    async def _read_consumers(self) -> None:
        context = self._context
        now_ms = context.clock.wall_ms()
        machines = self._machines_of(*CONSUMER_KINDS)
        # A rule that changes during the reading may need other sources, and waits for the next one.
        kinds = {machine.state.rule.kind for machine in machines}
        monitor = context.monitor()
        lag, queues = await asyncio.gather(
            monitor.lag_for_rules() if kinds - {"dead_letters"} else _just(DescribeLagResponse()),
            monitor.queues_for_rules() if kinds - GROUP_KINDS else _just(ListQueuesResponse()),
        )
        letters: dict[ConsumerKey, Counter[str]] = {}
        unread: list[str] = []
        if counting := self._machines_of("dead_letters") if "dead_letters" in kinds else ():
            since_ms = min(machine.state.evaluated_ms for machine in counting)
            letters, unread = await self._letters.read(queues, since_ms)
        backlogs = backlogs_of(lag, queues)

        def reading_of(machine: RuleMachine, caller: Caller) -> Reading:
            rule = machine.state.rule
            if rule.kind == "dead_letters":
                new = self._selected(rule, caller, letters)
                may_name = partial(caller.access.permits, TOPIC)
                return dead_letter_reading(machine.state, new, may_name, unread, now_ms)
            problems = [*lag.failures, *(() if rule.kind in GROUP_KINDS else queues.problems)]
            watched: Backlogs = self._selected(rule, caller, backlogs)
            self._note_idle(rule, is_idle=not watched and not problems)
            return waiting_reading(
                machine.state, watched, context.cluster.image.topic_ids, problems
            )

        for machine in machines:
            if machine.state.rule.kind in kinds:
                self._evaluate(machine, reading_of, now_ms)
            await asyncio.sleep(0)

    def _selected[Value](
        self, rule: EvaluatedRule, caller: Caller, by_consumer: Mapping[ConsumerKey, Value]
    ) -> dict[ConsumerKey, Value]:
        """Return the entries that a rule selects and that its owner may describe."""
        scope = Scope(rule.topics or [ALL_TOPICS], self._context.search.log_topics, caller.access)
        selects_group = group_matcher(rule.group_ids)
        topic_ids = self._context.cluster.image.topic_ids

        @cache
        def selects_topic(name: str) -> bool:
            return name in topic_ids and scope.includes_name(name)

        return {
            key: value
            for key, value in by_consumer.items()
            if (key.kind == "group" or rule.kind not in GROUP_KINDS)
            and selects_topic(key.topic)
            and selects_group(key.group_id)
            and caller.access.permits(GROUP, key.group_id)
            and caller.access.permits(TOPIC, key.topic)
        }

    def _note_idle(self, rule: EvaluatedRule, *, is_idle: bool) -> None:
        """Only a rule that names topics or groups can have misspelt them."""
        if is_idle and (rule.topics or rule.group_ids):
            self._idle_ids.add(rule.rule_id)
        else:
            self._idle_ids.discard(rule.rule_id)

    async def _read_health(self) -> None:
        now_ms = self._context.clock.wall_ms()
        by_owner: dict[bytes, list[tuple[RuleMachine, EvaluatedRule]]] = {}
        for machine in self._machines_of("health"):
            if owner := self._owner(machine.state.rule):
                rules = by_owner.setdefault(owner.SerializeToString(), [])
                rules.append((machine, machine.state.rule))
        await asyncio.gather(*(self._check_health(rules, now_ms) for rules in by_owner.values()))

    async def _check_health(
        self, rules: Sequence[tuple[RuleMachine, EvaluatedRule]], now_ms: int
    ) -> None:
        """Evaluate the rules of one owner. The texts of findings depend on the permissions."""
        findings: Sequence[HealthFinding] = ()
        problems = []
        try:
            if (caller := self._caller(rules[0][0])) is None:
                return  # That rule has just changed. The others wait for the next reading.
            findings = (await self._context.monitor().health_for_rules(caller)).findings
        except ServiceError as error:
            problems.append(error.message)

        def reading_of(machine: RuleMachine, caller: Caller) -> Reading:
            if problems:
                return Reading({}, None, unobserved(problems))
            return health_reading(machine.state, findings)

        for machine, rule in rules:
            if machine.state.rule.updated_ms == rule.updated_ms:
                self._evaluate(machine, reading_of, now_ms)

    def _evaluate(
        self,
        machine: RuleMachine,
        reading_of: Callable[[RuleMachine, Caller], Reading],
        now_ms: int,
    ) -> None:
        try:
            if caller := self._caller(machine):
                machine.observe(partial(reading_of, machine, caller), now_ms)
        except ServiceError as error:
            machine.skip(WindowGap("denied", error.message), now_ms)
        except Exception as error:  # noqa: BLE001 - one rule must not stop the others
            self._note_bug(machine, error)
        if machine.events or machine.has_changed:
            self._on_changes()

    def _note_bug(self, machine: RuleMachine, error: Exception) -> None:
        rule = machine.state.rule
        if rule.rule_id not in self._logged_ids:
            self._logged_ids.add(rule.rule_id)
            _log.error("cannot evaluate an alert rule", rule=rule.name, exc_info=error)
        machine.skip(internal_error(error), self._context.clock.wall_ms())

    def _owner(self, rule: EvaluatedRule) -> AlertOwner | None:
        """Return None if the rule has just been changed or deleted."""
        record = self._context.cluster.image.catalog.rules.get(rule.name)
        if record is None or (record.rule_id, record.updated_ms) != (rule.rule_id, rule.updated_ms):
            return None
        return record.owner

    def _caller(self, machine: RuleMachine) -> Caller | None:
        """Return the owner of a rule as a caller, or None if the rule has just been changed or
        deleted. Raises ServiceError if the owner lacks a permission that the rule needs."""
        context = self._context
        rule = machine.state.rule
        owner = self._owner(rule)
        if owner is None:
            return None
        authorizer = context.authorizer
        caller = owner_caller(owner, authorizer, context.clock.wall_ms(), Operation.DESCRIBE)
        image = context.cluster.image
        catalog = CatalogPermissions(caller, authorizer.index, context.search.log_topics, image)
        alerted = machine.state.open_alerts() if rule.kind in CONSUMER_KINDS else ()
        RulePermissions(catalog).check_observer(rule.selection, map(ConsumerKey._make, alerted))
        return caller


async def _just[Value](value: Value) -> Value:
    return value
