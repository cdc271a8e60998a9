"""Wait until MirrorMaker has copied every record that the source cluster holds now.

The log end offsets of the two clusters cannot show this, because a record's offset differs between
them. This program reads the progress that MirrorMaker stores in the target cluster, and checks that
no committed record follows it in the source. It fails if a copy would be deleted sooner than its
original, because MirrorMaker does not copy the brokers' defaults. It writes to neither cluster, and
needs the package confluent-kafka. See docs/operating/migrating.md.
"""

# ruff: noqa: T201

import argparse
import json
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from math import inf
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec

Partition = tuple[str, int]
Settings = dict[str, str]

# "old" is the alias of the source cluster in mirrormaker.properties.
PROGRESS_TOPIC = "mm2-offsets.old.internal"
_NEVER_COPIED = re.compile(r"__.*|\..*|mm2.*\.internal|.*\.checkpoints\.internal|.*\.replica")
TIMEOUT_S = 60
_INTERVAL_S = 2
_LIMITS = ("retention.ms", "retention.bytes")


class CheckError(Exception):
    """The check failed or could not be made. The message gives the reason."""


def selected(topics: Iterable[str], expression: str) -> list[str]:
    """Return the topics that MirrorMaker copies if its setting ``topics`` has this value."""
    wanted = re.compile("|".join(part.strip() for part in expression.split(",")))
    return [name for name in topics if wanted.fullmatch(name) and not _NEVER_COPIED.fullmatch(name)]


def positions(progress: Iterable[tuple[bytes, bytes | None]]) -> dict[Partition, int]:
    """Return the next source offset to copy in each partition, given the keys and values of
    MirrorMaker's progress topic."""
    found: dict[Partition, int] = {}
    for key, value in progress:
        connector, source = json.loads(key)
        if connector == "MirrorSourceConnector":
            partition = source["topic"], source["partition"]
            if value is None:
                found.pop(partition, None)
            else:
                found[partition] = json.loads(value)["offset"] + 1
    return found


def _partitions(settings: Settings, expression: str) -> list[Partition]:
    topics = AdminClient(settings).list_topics(timeout=TIMEOUT_S).topics
    names = selected(topics, expression)
    if not names:
        raise CheckError(f"no topic of {settings['bootstrap.servers']} matches {expression!r}")
    return [(name, number) for name in names for number in topics[name].partitions]


def end_offsets(settings: Settings, expression: str) -> dict[Partition, int]:
    """Return the high watermarks, which include the records of open transactions."""
    admin = AdminClient(settings)
    asked = {TopicPartition(*one): OffsetSpec.latest() for one in _partitions(settings, expression)}
    results = admin.list_offsets(
        asked, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=TIMEOUT_S
    )
    return {(one.topic, one.partition): end.result().offset for one, end in results.items()}


def read(
    settings: Settings, starts: Mapping[Partition, int], *, first_only: bool
) -> Iterator[Message]:
    """Yield each partition's committed records, and then an event for its end."""
    if not starts:
        return
    own = {
        "group.id": "mirrormaker-caught-up",  # required, but the group is never joined
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "auto.offset.reset": "earliest",
        "isolation.level": "read_committed",
    }
    with closing(Consumer({**settings, **own})) as consumer:
        consumer.assign([TopicPartition(*one, offset) for one, offset in starts.items()])
        unfinished = set(starts)
        while unfinished:
            message = consumer.poll(TIMEOUT_S)
            if message is None:
                raise CheckError(f"{settings['bootstrap.servers']} sent nothing for {TIMEOUT_S} s")
            error = message.error()
            if error and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            partition = message.topic(), message.partition()
            if partition in unfinished:
                yield message
                if error or first_only:
                    unfinished.remove(partition)
                    consumer.pause([TopicPartition(*partition)])


def _progress(target: Settings) -> dict[Partition, int]:
    topic = AdminClient(target).list_topics(timeout=TIMEOUT_S).topics.get(PROGRESS_TOPIC)
    if topic is None:
        print(f"The target has no topic {PROGRESS_TOPIC} yet. Is MirrorMaker running?", flush=True)
        return {}
    starts = {(PROGRESS_TOPIC, number): OFFSET_BEGINNING for number in topic.partitions}
    messages = read(target, starts, first_only=False)
    return positions((one.key(), one.value()) for one in messages if not one.error())


def _behind(
    source: Settings, target: Settings, ends: Mapping[Partition, int]
) -> dict[Partition, int]:
    """Return the number of offsets that remain, for each partition that is not copied up to its
    offset in ``ends``."""
    copied = _progress(target)
    starts = {
        partition: copied.get(partition, OFFSET_BEGINNING)
        for partition, end in ends.items()
        if copied.get(partition, 0) < end
    }
    # Transaction markers and aborted records have offsets but are not copied, so look for the next
    # committed record. An open transaction makes the partition end early, and so counts as behind.
    following = {
        (one.topic(), one.partition()): one.offset()
        for one in read(source, starts, first_only=True)
    }
    return {one: ends[one] - offset for one, offset in following.items() if offset < ends[one]}


def _check_start(target: Settings, expression: str) -> None:
    """Raise CheckError if MirrorMaker would resume a topic whose copy has been deleted."""
    existing = AdminClient(target).list_topics(timeout=TIMEOUT_S).topics.keys()
    resumed = {topic for topic, _ in _progress(target)} if PROGRESS_TOPIC in existing else set()
    if deleted := selected(sorted(resumed - existing), expression):
        raise CheckError(
            f"MirrorMaker would skip records of {', '.join(deleted)}, because the target has its "
            "progress from an earlier migration: delete that state as in step 6 of the guide"
        )


def _topic_settings(settings: Settings, expression: str) -> dict[str, Settings]:
    """Return the effective settings of the selected topics, including the brokers' defaults."""
    admin = AdminClient(settings)
    names = selected(admin.list_topics(timeout=TIMEOUT_S).topics, expression)
    if not names:
        return {}
    resources = [ConfigResource("topic", name) for name in names]
    return {
        topic.name: {name: entry.value for name, entry in result.result().items()}
        for topic, result in admin.describe_configs(resources, request_timeout=TIMEOUT_S).items()
    }


def keeping_less(original: Settings, copy: Settings) -> list[str]:
    """Return the settings through which a copied topic deletes records that its original keeps."""
    policies, own_policies = (
        {word.strip() for word in one["cleanup.policy"].split(",")} - {""}
        for one in (original, copy)
    )
    if not own_policies <= policies:
        return ["cleanup.policy"]
    if "delete" not in own_policies:
        return []
    return [name for name in _LIMITS if _limit(copy[name]) < _limit(original[name])]


def _limit(value: str) -> float:
    return inf if int(value) < 0 else int(value)


def _check_retention(source: Settings, target: Settings, topics: str) -> None:
    originals, copies = _topic_settings(source, topics), _topic_settings(target, topics)
    differences = [
        f"  {topic}: {name} is {copies[topic][name]}, but {originals[topic][name]} in the source\n"
        for topic in sorted(originals.keys() & copies.keys())
        for name in keeping_less(originals[topic], copies[topic])
    ]
    if differences:
        raise CheckError(
            f"the target would delete records that the source keeps:\n{''.join(differences)}"
            "MirrorMaker does not copy the brokers' defaults. Give the target's brokers the same "
            "defaults, or set these values on the source's topics, which MirrorMaker then copies "
            "within 30 seconds. To keep less on purpose, pass --allow-shorter-retention."
        )


def _wait(
    source: Settings, target: Settings, topics: str, *, final: bool, checks_retention: bool
) -> None:
    ends = end_offsets(source, topics)
    while behind := _behind(source, target, ends):
        # A long copy must not lose records before its end. The final wait is short.
        if checks_retention and not final:
            _check_retention(source, target, topics)
        topic, number = max(behind, key=behind.__getitem__)
        print(
            f"{sum(behind.values())} offsets remain in {len(behind)} partitions, "
            f"most of all in {topic}:{number}.",
            flush=True,
        )
        time.sleep(_INTERVAL_S)
    if final:
        # Give a producer that is still running the time to show itself.
        time.sleep(_INTERVAL_S)
        now = end_offsets(source, topics)
        if grown := sorted({one[0] for one, end in now.items() if end != ends.get(one, 0)}):
            raise CheckError(f"producers still write to {', '.join(grown)} in the source cluster")
    if checks_retention:
        _check_retention(source, target, topics)
    print(f"MirrorMaker has caught up in all {len(ends)} partitions.")


def _settings_of(bootstrap_servers: str, file: Path | None) -> Settings:
    """Return librdkafka's settings for a cluster."""
    settings = {"bootstrap.servers": bootstrap_servers}
    for number, line in enumerate(file.read_text().splitlines() if file else (), 1):
        if line.strip() and not line.lstrip().startswith("#"):
            name, equals, value = line.partition("=")
            if not equals:
                raise CheckError(f"{file}:{number}: expected NAME=VALUE")
            settings[name.strip()] = value.strip()
    return settings


def parser_for(description: str, *clusters: str) -> argparse.ArgumentParser:
    """Return a parser with the arguments that select some clusters and the topics."""
    parser = argparse.ArgumentParser(description=description.splitlines()[0])
    parser.set_defaults(clusters=clusters)
    for cluster in clusters:
        parser.add_argument(cluster, help=f"bootstrap servers of the {cluster} cluster")
        parser.add_argument(
            f"--{cluster}-config",
            type=Path,
            metavar="FILE",
            help=f"librdkafka settings for the {cluster} cluster, such as credentials",
        )
    parser.add_argument("topics", help="the regular expression that MirrorMaker was given")
    return parser


def run(parser: argparse.ArgumentParser, program: Callable[..., None]) -> None:
    """Call a program with its arguments by name, and with ``Settings`` for each cluster. If it
    fails, print the reason and exit with 1."""
    given = vars(parser.parse_args())
    try:
        for cluster in given.pop("clusters"):
            given[cluster] = _settings_of(given[cluster], given.pop(f"{cluster}_config"))
        program(**given)
    except (CheckError, KafkaException, OSError, re.error) as error:
        parser.exit(1, f"{parser.prog}: {error}\n")


def _check(
    source: Settings, target: Settings, topics: str, *, start: bool, **options: bool
) -> None:
    if start:
        _check_start(target, topics)
    else:
        _wait(source, target, topics, **options)


def main() -> None:
    parser = parser_for(__doc__, "source", "target")
    step = parser.add_mutually_exclusive_group()
    step.add_argument(
        "--start",
        action="store_true",
        help="do not wait, but fail if MirrorMaker's stored progress would make it skip records",
    )
    step.add_argument(
        "--final", action="store_true", help="fail if the source receives records in the meantime"
    )
    parser.add_argument(
        "--allow-shorter-retention",
        action="store_false",
        dest="checks_retention",
        help="accept that the target keeps fewer records than the source",
    )
    run(parser, _check)


if __name__ == "__main__":
    main()
