"""Follows docs/operating/one-server.md under the real systemd. The tests share one machine."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.machines.one_server import ERROR_COUNT, HOST, section
from tests.fakes.certificate_authority import Authority
from tests.virtual_machine.guest import OLDEST_CPU
from tests.virtual_machine.root_folder import RootFolder
from tests.virtual_machine.server import (
    LOG_FILE,
    PYTHON,
    SECURITY,
    Server,
    install,
    maintenance,
    running_server,
)

TIMED_JOBS = ("millstream-backup", "millstream-renew")


@pytest.fixture(scope="module")
def server(
    bootable_debian: RootFolder, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("server")
    root = bootable_debian.copy(folder / "root")
    install(root, "HEAD")
    with running_server(root, folder, OLDEST_CPU) as running:
        yield running


@pytest.fixture(autouse=True)
def _nothing_crashed(server: Server) -> Iterator[None]:
    yield
    assert server.run("systemctl list-units --failed --no-legend") == ""
    assert server.run("dmesg | grep -E 'traps:|segfault|Out of memory' || true") == ""
    for unit in ("millstream", "millstream-ship"):
        assert server.show(unit, "NRestarts") == "0"


def console_page(server: Server, url: str, ca_file: str) -> str:
    program = f"import httpx; print(httpx.get('{url}', timeout=600).text)"
    return server.run(f"SSL_CERT_FILE={ca_file} {PYTHON}", feed=program)


def served_certificate(server: Server) -> str:
    return server.run(f"openssl s_client -connect {HOST}:9092 2>/dev/null | openssl x509")


def test_errors_in_the_journal_reach_the_webhook_and_the_first_user(server: Server) -> None:
    server.run(f"seq -f 'no stock %g' {ERROR_COUNT} | systemd-cat --identifier=shop --priority=err")
    server.wait(server.webhook.accepted, "the alert's notification")
    server.check_logs_arrive()

    login = f"MILLSTREAM_USERNAME=admin MILLSTREAM_PASSWORD={server.password}"
    search = f"{login} millstream search @logs 'service=shop level=error' --count"
    assert server.run(search) == f"{ERROR_COUNT}\n"
    assert "<html" in console_page(server, f"https://{HOST}:9092", f"{SECURITY}/ca.pem")


def test_workers_seal_and_search_segments_within_the_units_sandbox(server: Server) -> None:
    server.run("millstream topic create logs.sealed -c segment.ms=1000")
    server.run("seq -f 'INFO parcel %g' 1000 | millstream ship --topic logs.sealed")
    describe = "millstream topic describe logs.sealed --format json"
    server.wait(lambda: "sealedRecordBytes" in json.loads(server.run(describe))[0], "sealing")
    assert server.run("millstream search logs.sealed parcel --count") == "1000\n"


def test_the_timers_are_armed_and_their_services_work(server: Server) -> None:
    before = served_certificate(server)
    for job in TIMED_JOBS:
        server.run(f"systemctl start {job}.service")
        assert server.show(f"{job}.timer", "NextElapseUSecRealtime")

    server.run(*maintenance("check the backup"))
    renewed = server.run(f"openssl x509 -in {SECURITY}/node-1.pem")
    assert renewed != before
    server.wait(lambda: served_certificate(server) == renewed, "the renewed certificate")


def test_a_reboot_loses_nothing_and_makes_up_for_missed_timers(server: Server) -> None:
    server.run("touch --date='-2 months' /var/lib/systemd/timers/stamp-millstream-*")
    with server.writing("reboot") as acknowledged:
        server.guest.reboot()
    server.wait_until_healthy()

    server.check_nothing_is_lost("reboot", acknowledged)
    server.wait_until_shipped("reboot")
    server.check_logs_arrive()
    shutdown = server.run("journalctl --boot=-1 --output=cat")
    for unit in ("millstream", "millstream-ship"):
        assert f"{unit}.service: Deactivated successfully" in shutdown
    for job in TIMED_JOBS:
        server.wait(lambda: server.show(job, "ExecMainExitTimestamp"), job)  # noqa: B023
        assert server.show(job, "Result") == "success"


def test_a_power_cut_loses_no_acknowledged_record(server: Server) -> None:
    with server.writing("outage") as acknowledged:
        server.guest.cut_power()
    server.guest.start()
    server.wait_until_healthy()

    # The writer's own file was not synced, so it shows that the cut has discarded writes.
    assert f"outage file {acknowledged[-1]}\n" not in server.run(f"cat {LOG_FILE}")
    server.check_nothing_is_lost("outage", acknowledged)
    server.wait_until_shipped("outage")
    server.check_logs_arrive()


def test_the_node_serves_an_own_certificate_on_port_443(server: Server, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("public", HOST)
    live = f"/etc/letsencrypt/live/{HOST}"
    for name, path in {"fullchain": certificate, "privkey": key, "ca": authority.ca}.items():
        server.run(f"install -D -m 600 /dev/stdin {live}/{name}.pem", feed=path.read_text())

    [command] = section("Using your own certificate")
    server.run(command.code)
    assert "<html" in console_page(server, f"https://{HOST}", f"{live}/ca.pem")


def test_the_backup_replaces_a_lost_data_folder(server: Server) -> None:
    server.run("millstream topic create orders; seq 0 99 | millstream produce orders -p 0")
    server.run("systemctl start millstream-backup")
    server.run("systemctl stop millstream; rm -r /var/lib/millstream")

    server.run("\n".join(maintenance("restore on a new machine")))
    server.check_nothing_is_lost("orders", list(range(100)))
    server.check_logs_arrive()
