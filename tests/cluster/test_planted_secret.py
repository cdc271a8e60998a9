"""A secret that a policy masks reaches no file or object, however it is sent."""

import re
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest

from millstream import Admin, NewTopic, Policy
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from tests.cluster.replicated import partitions, wait_in_sync
from tests.cluster.restored import command, committed_values
from tests.cluster.secret_senders import (
    CUTTERS,
    PRODUCERS,
    PROGRAMS,
    PUBLISHERS,
    PUSHERS,
    RECORD_BYTES_MAX,
    SHIPPERS,
    TOPIC,
    SyslogPorts,
    Target,
)
from tests.fakes.certificate_authority import Authority
from tests.kafka.single_node import single_node
from tests.programs import installed, skip_or_fail
from tests.sdks.driver import DriverPool
from tests.sdks.languages import LANGUAGES, driver_command, missing
from tests.sealing import wait_until_sealed
from tests.stored_text import files_with
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

# Any seven characters of the secret's name and domain have this word.
WORD = "zqxj"
SECRET = f"{WORD * 3}@{WORD * 3}.com"
NOISE = "healthzwkv"
POLICIES = (
    Policy("secrets", TOPIC, mask="email", hash=True),
    Policy("noise", TOPIC, where=NOISE, drop=True),
)
SENDERS = PRODUCERS | PROGRAMS | SHIPPERS | PUSHERS | PUBLISHERS
LINES_PER_ROUND = 12
SETTINGS = {"otlp.logs.topic": TOPIC, "syslog.topic": TOPIC}


@pytest.fixture
def drivers(request):
    with closing(DriverPool(request.session)) as pool:
        yield pool


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "authority")


def build_programs(names):
    """Build the SDKs now, so that no wait for a round includes a build."""
    if not PROGRAMS.keys() & names:
        return
    installed("kcat", "kcat")
    for language in LANGUAGES:
        if reason := missing(language):
            skip_or_fail(reason)
        driver_command(language)


def syslog_settings(ports, authority):
    certificate, key = authority.issue(f"syslog-{ports.tls}", "localhost")
    return {
        "syslog.listener": f"127.0.0.1:{ports.plain}",
        "syslog.tls.listener": f"127.0.0.1:{ports.tls}",
        "syslog.tls.certificate.file": str(certificate),
        "syslog.tls.key.file": str(key),
    }


def lines_of(name, round_number):
    """Noise is at the start, in the middle and at the end. A long line consists of secrets, so each
    cut is in or beside one."""
    lines = [f"GET /{NOISE}"]
    for number in range(round_number * LINES_PER_ROUND, (round_number + 1) * LINES_PER_ROUND):
        is_long = number % 3 == 0 and name in CUTTERS
        text = f"{'x' * number} " + f"{SECRET} " * (300 if is_long else 1)
        lines += [f"sent {name} as {number} {text}end", *[f"GET /{NOISE}"] * (number % 2)]
    return lines + [f"{SECRET} " * 300] * (name in PUSHERS)


def prepare(servers, replicas):
    configs = {"max.message.bytes": str(RECORD_BYTES_MAX), "seal.enable": "false"}
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic(TOPIC, 1, replicas, configs)])
        assert not admin.apply_policies(POLICIES).warnings


def check_lines(servers, rounds_by_sender, *, may_repeat):
    numbers = defaultdict(list)
    for _, value in sorted(committed_values(TOPIC, bootstrap_servers=servers).items()):
        if found := re.search(rb"sent (\S+) as (\d+) x* (MASKED-secrets-\w{16})?", value):
            assert found[3], value
            numbers[found[1].decode()].append(int(found[2]))
    for name, rounds in rounds_by_sender.items():
        stored = list(dict.fromkeys(numbers[name])) if name in may_repeat else numbers[name]
        assert stored == list(range(rounds * LINES_PER_ROUND)), name


def check_files(servers, folder, rounds_by_sender, may_repeat=()):
    """Check the plain segments, and then the sealed ones, the archive and both backups."""

    def check():
        check_lines(servers, rounds_by_sender, may_repeat=may_repeat)
        assert files_with(WORD, folder) == []
        assert files_with(f"/{NOISE}", folder) == []

    command(servers, "backup")
    command(servers, "backup", (folder / "plain-backup").as_uri())
    check()
    with Admin(bootstrap_servers=servers) as admin:
        admin.alter_configs({TOPIC: {"seal.enable": "true", "remote.storage.enable": "true"}})
    wait_until_sealed(servers, TOPIC)
    wait_until(lambda: list((folder / "archive").rglob("*.parquet")), "an archived segment")
    command(servers, "backup", (folder / "sealed-backup").as_uri())
    check()
    for part in ("archive", "plain-backup", "sealed-backup"):
        assert files_with("MASKED-secrets-", folder / part)


@pytest.mark.parametrize(
    "names",
    [
        pytest.param(
            ["sdk-lz4", "sdk-transactions", "confluent-kafka-snappy", "handler", "upload"],
            id="libraries",
        ),
        pytest.param(list(PROGRAMS), id="programs", marks=pytest.mark.full),
    ],
)
def test_a_secret_reaches_no_file_of_a_node(tmp_path, authority, drivers, names):
    build_programs(names)
    folder = tmp_path / "stored"
    folder.mkdir()
    with ReservedPorts() as reserved:
        ports = SyslogPorts(*reserved.take_all([0, 0]))
        config = SETTINGS | archive_settings(folder / "archive") | syslog_settings(ports, authority)
        with single_node(folder / "node", **config) as node:
            prepare(node.address, replicas=1)
            target = Target(
                node.address, node.kafka_bootstrap, [ports], authority.ca, drivers, tmp_path, SECRET
            )
            for name in names:
                SENDERS[name](target, lines_of(name, 0))
            check_files(node.address, folder, dict.fromkeys(names, 1))


@pytest.mark.full
@pytest.mark.parametrize(
    "names",
    [
        pytest.param([name for name in SENDERS if name not in PROGRAMS], id="libraries"),
        # A process for every codec would take the processors from the cluster.
        pytest.param(
            ["go-zstd", "typescript", "java", "kcat-gzip", "kcat-transaction", "java-kafka-lz4"],
            id="programs",
        ),
    ],
)
def test_a_secret_reaches_no_file_while_leaders_are_killed(tmp_path, authority, drivers, names):
    build_programs(names)
    folder = tmp_path / "stored"
    folder.mkdir()
    config = SETTINGS | archive_settings(folder / "archive") | {"offsets.topic.num.partitions": 2}
    rounds = dict.fromkeys(names, 0)
    stopping = Event()

    def keep_sending(name):
        while not stopping.wait(0.5):
            SENDERS[name](target, lines_of(name, rounds[name]))
            rounds[name] += 1

    def wait_for_a_round():
        before = dict(rounds)

        def waiting():
            for sender in filter(lambda one: one.done(), senders):
                sender.result()
            return [name for name in names if rounds[name] == before[name]]

        wait_until(lambda: not waiting(), lambda: f"{waiting()} to send", pause_s=0.1)

    with ReservedPorts() as reserved, ThreadPoolExecutor(len(names)) as pool:
        syslog_ports = [SyslogPorts(*reserved.take_all([0, 0])) for _ in range(3)]
        listeners = {
            node_id: syslog_settings(ports, authority)
            for node_id, ports in enumerate(syslog_ports, 2)
        }
        with LocalCluster.create(
            folder / "cluster", metadata=1, coordinators=1, config=config, node_configs=listeners
        ) as cluster:
            cluster.start()
            servers = cluster.bootstrap_servers
            prepare(servers, replicas=3)
            target = Target(
                servers,
                cluster.kafka_bootstrap,
                syslog_ports,
                authority.ca,
                drivers,
                tmp_path,
                SECRET,
            )
            senders = [pool.submit(keep_sending, name) for name in names]
            try:
                wait_for_a_round()
                for _ in range(2):
                    leader = cluster.node_by_id(partitions(cluster)[0].leader_id).name
                    cluster.kill(leader)
                    wait_for_a_round()
                    cluster.restart(leader)
                    wait_in_sync(cluster)
            finally:
                stopping.set()
            for sender in senders:
                sender.result()
            check_files(servers, folder, rounds, may_repeat=PUSHERS | PUBLISHERS)
