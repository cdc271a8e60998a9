"""Creates, changes and deletes policies, and searches every disk for the values that they cover."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from math import inf
from typing import Any

import grpc

from millstream.v1 import policy_service_pb2 as pb
from millstream.v1.policy_service_pb2_grpc import PolicyServiceStub
from tests.simulation.world.backups.secrets import QUERY
from tests.simulation.world.channel import SimChannel
from tests.simulation.world.clients import client_process
from tests.simulation.world.plan import Fault
from tests.simulation.world.policies.lines import TOKEN_HEADER, TOKEN_REGEX, numbered_values
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

_RETRY_S = 0.2
_TIMEOUT_S = 25.0
_SEARCH_EVERY_S = 0.25
_WARNED = re.compile(r"Broker (\d+) is down")
_numbered_values = lru_cache(maxsize=512)(numbered_values)


@dataclass(eq=False)
class _Promise:
    """From the response of ``ApplyPolicies`` until a deletion is requested, no disk may get a value
    with this word and a later number."""

    word: str
    last_number: int
    version: int
    # For each broker that the response warned about: the last number before it had that version.
    warned: dict[int, float]
    # The numbers that such a broker has stored. It may replicate them later.
    excused: set[int] = field(default_factory=set)


class PolicyChanges:
    """``faults.py`` calls the method that a fault's kind names."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._commands: list[asyncio.Task[None]] = []
        self._promises: list[_Promise] = []
        self._last_error = ""
        if world.tokens.are_sent:
            world.loop.call_in(_SEARCH_EVERY_S, self._keep_searching)

    def mask_tokens(self, fault: Fault) -> str:
        """A mask is created, replaced by another that covers the same values, and deleted."""
        masks = (
            pb.MaskAction(regexes=[TOKEN_REGEX]),
            pb.MaskAction(fields=[TOKEN_HEADER], hash=True),
        )
        self._start("hush", [pb.Policy(mask=mask) for mask in masks], fault)
        return "the tokens are to be masked"

    def drop_secrets(self, fault: Fault) -> str:
        """The same for a policy that drops records."""
        queries = QUERY, f"{QUERY} OR unsent"
        self._start(
            "secret", [pb.Policy(where=one, drop=pb.DropAction()) for one in queries], fault
        )
        return "the secrets are to be dropped"

    def kill_policy_worker(self, fault: Fault) -> str | None:
        """The next tasks of a broker's worker fail."""
        machine = self._world.running_broker(fault.first)
        if machine is None:
            return None
        machine.failing_rewrites = 1 + fault.second % 4
        return f"the next {machine.failing_rewrites} rewrites of {machine.host} fail"

    def are_complete(self) -> bool:
        """Return True once every policy has been deleted again."""
        return all(command.done() for command in self._commands)

    def __str__(self) -> str:
        return f"policies: last error: {self._last_error}"

    def _start(self, word: str, definitions: list[pb.Policy], fault: Fault) -> None:
        # A request that has timed out may be executed late, so no name is used twice.
        name = f"policy{len(self._commands) + 1}"
        for policy in definitions:
            policy.name = name
            policy.topics.append("topic*")
        process = client_process(self._world, name)
        self._commands.append(process.spawn(self._manage(process, word, definitions, fault)))

    async def _manage(
        self, process: Process, word: str, definitions: list[pb.Policy], fault: Fault
    ) -> None:
        world, promises = self._world, []
        for policy in definitions:
            request = pb.ApplyPoliciesRequest(policies=[policy])
            response = await self._call(process, fault, "ApplyPolicies", request)
            warned = map(int, _WARNED.findall(" ".join(response.warnings)))
            version = world.decisions.newest.version
            promises.append(_Promise(word, self._count(word), version, dict.fromkeys(warned, inf)))
            self._promises.append(promises[-1])
            world.count("policies_warned" if response.warnings else "policies_confirmed")
            await asyncio.sleep(fault.lasts_s / len(definitions))
        self._search()
        for promise in promises:
            self._promises.remove(promise)
        world.count(f"covered_{word}", self._count(word) - promises[0].last_number)
        await self._call(process, fault, "DeletePolicy", pb.DeletePolicyRequest(name=policy.name))

    async def _call(self, process: Process, fault: Fault, method: str, request: Any) -> Any:
        """Retry with one broker after another. An earlier attempt may have deleted the policy."""
        world, number = self._world, fault.first
        while True:
            address = world.brokers[number % len(world.brokers)].address
            channel = SimChannel(world.network, process, address, ())
            call: Callable[..., Awaitable[Any]] = getattr(PolicyServiceStub(channel), method)
            try:
                return await call(request, timeout=_TIMEOUT_S)
            except grpc.RpcError as error:
                self._last_error = error.details()
                if method == "DeletePolicy" and error.code() is grpc.StatusCode.NOT_FOUND:
                    return None
            finally:
                await channel.close()
            number += 1
            await asyncio.sleep(_RETRY_S)

    def _count(self, word: str) -> int:
        return self._world.tokens.count if word == "hush" else self._world.secrets.count

    def _keep_searching(self) -> None:
        self._search()
        self._world.loop.call_in(_SEARCH_EVERY_S, self._keep_searching)

    def _search(self) -> None:
        stored = list(self._stored()) if self._promises else []
        for promise in self._promises:
            self._note_returns(promise)
            later = [
                (node_id, place, number)
                for node_id, place, word, number in stored
                if word == promise.word and number > promise.last_number
            ]
            promise.excused |= {
                number for node_id, _, number in later if number <= promise.warned.get(node_id, 0)
            }
            for _, place, number in later:
                if number not in promise.excused:
                    text = f"{place} has {promise.word}{number}, which was sent after {promise}"
                    self._world.decisions.found.append(("policy-not-applied", text))
                    return

    def _note_returns(self, promise: _Promise) -> None:
        for machine in self._world.brokers:
            is_awaited = promise.warned.get(machine.node_id) == inf
            if is_awaited and machine.serves and machine.view.image.version >= promise.version:
                promise.warned[machine.node_id] = self._count(promise.word)

    def _stored(self) -> Iterator[tuple[int, str, str, int]]:
        for machine in self._world.brokers:
            for path in machine.disk.paths():
                for word, number in sorted(_numbered_values(bytes(machine.disk.content(path)))):
                    yield machine.node_id, f"{machine.host}:{path}", word, number
