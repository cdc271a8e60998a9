"""kcat, on the librdkafka of Debian, which is years older than that of confluent-kafka."""

import json
import re
from itertools import groupby

from tests.kafka.clients.client import TIMEOUT_S, Client, Record
from tests.kafka.clients.commands import CommandError, properties, repeated, run
from tests.kafka.clients.confluent import member_settings
from tests.kafka.clients.members import ProcessMember
from tests.programs import installed


def _record(line):
    said = json.loads(line)
    key, value = (
        None if text is None else text.encode() for text in (said["key"], said["payload"])
    )
    flat = said.get("headers", [])
    headers = tuple(zip(flat[::2], map(str.encode, flat[1::2]), strict=True))
    return Record(key, value, headers, said["ts"], said["offset"])


def _note(member, line):
    if found := re.match(r"read (\d+) (\d+)", line):
        member.read.append((int(found[1]), int(found[2])))
    elif " rebalanced" in line:
        change = member.lose if "revoke" in line else member.gain
        change(map(int, re.findall(r"\[(\d+)\]", line)))


class Kcat(Client):
    name = "kcat"
    lacks = (
        "groups_of_kip_848",
        "creating_topics",
        "configuration_of_topics",
        "deleting_records",
        "describing_groups",
        "deleting_groups",
        "aborting_transactions",
        "offsets_in_transactions",
        "fencing",
    )
    sets_time = False
    error = CommandError

    def _command(self, settings, *words):
        options = repeated("-X", properties({**self.tls, **settings}))
        return [installed("kcat", "kcat"), "-b", self.bootstrap, *options, *words]

    def produce(self, topic, records, settings):
        for headers, some in groupby(records, lambda one: one.headers):
            options = repeated("-H", (f"{name}={value.decode()}" for name, value in headers))
            if "transactional.id" in settings:  # By default, a commit waits only five seconds.
                options += ["-m", TIMEOUT_S // 2]
            lines = b"".join(b"%b\t%b\n" % (one.key or b"", one.value or b"") for one in some)
            # -E: continue when the only broker disconnects. -Z: treat empty keys and values as
            # null.
            run(self._command(settings, "-PEZ", "-t", topic, "-p0", "-K\t", *options), lines)

    def consume(self, topic, count, isolation="read_uncommitted"):
        settings = {"isolation.level": isolation, "check.crcs": True, "fetch.wait.max.ms": 100}
        said = run(self._command(settings, "-CJ", "-t", topic, "-c", count))
        return [_record(line) for line in said.splitlines()]

    def offset_at(self, topic, timestamp_ms):
        return int(run(self._command({}, "-Q", "-t", f"{topic}:0:{timestamp_ms}")).split()[-1])

    def member(self, topic, group, protocol="classic", instance=None):
        words = ["-u", "-f", r"read %p %o\n", "-G", group, topic]
        return ProcessMember(self._command(member_settings(protocol, instance), *words), _note)

    def transaction(self, topic, values):
        self.produce(topic, [Record(None, one) for one in values], {"transactional.id": topic})

    def replicas(self, topic):
        (found,) = json.loads(run(self._command({}, "-LJ", "-t", topic)))["topics"]
        return {
            one["partition"]: (one["leader"], [replica["id"] for replica in one["replicas"]])
            for one in found["partitions"]
        }
