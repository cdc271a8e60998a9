"""Follows docs/operating/one-server.md, and then maintains, grows and restores the server.

Usage: python -m tests.cluster.machines.one_server FOLDER
"""

import base64
import random
import re
import socket
import ssl
import sys
from dataclasses import replace
from pathlib import Path

import httpx

from tests.cluster.machines import debian
from tests.cluster.machines.network import Machines
from tests.cluster.machines.systemctl import STATE, running_pid
from tests.cluster.manual import ROOT, Example, examples
from tests.fakes.certificate_authority import Authority
from tests.fakes.webhook import Webhook
from tests.waiting import wait_until

PAGE = examples(ROOT / "docs/operating/one-server.md")
HOST = "logs.example.org"
SERVER, WEB, SPARE = "10.0.0.1", "10.0.0.2", "10.0.0.4"
SETTINGS = Path("/etc/millstream")
AS_ADMIN = f"export MILLSTREAM_CONFIG={SETTINGS}/security/admin.properties"
VERIFY_UNITS = "systemd-analyze verify /etc/systemd/system/millstream*"
ERROR_COUNT = 11


def section(heading: str, page: list[Example] = PAGE) -> list[Example]:
    return [example for example in page if example.heading == heading]


class Story:
    """The steps, in order. This process sees the server's files."""

    def __init__(self, folder: Path, webhook: Webhook) -> None:
        variables = {**debian.ENVIRONMENT, "WEBHOOK_URL": webhook.url}
        self.machines = Machines(folder, variables, have_own_mounts=True)
        self.folder = folder
        self.webhook = webhook
        self.password = ""
        self.invitation = ""
        # The others copy the server's mounts, so it comes last.
        debian.prepare(self.machines[WEB], {HOST: SERVER})
        debian.prepare(self.machines[SPARE], {HOST: SPARE})
        debian.prepare(self.machines[SERVER], {HOST: SERVER})

    def run(self, address: str, command: str) -> str:
        """Run a command that must succeed, and return its output."""
        self.machines[address].check(Example("", "", "sh", command))
        return (self.machines.folder(address) / "output").read_text()

    def count(self, address: str, query: str) -> int:
        search = f"millstream search @logs '{query}' --count 2> notes || true"
        return int(self.run(address, search))

    def follow_the_page(self) -> None:
        *install, setup, alert, invite = (one.code for one in section("On the server"))
        for command in install:
            self.run(SERVER, command)
        printed = self.run(SERVER, setup)
        (self.password,) = re.findall(r"^The password of the user admin.*: (\S+)$", printed, re.M)
        assert "no broker" not in printed
        self.run(SERVER, alert)
        (self.invitation,) = re.findall(r"^\S+$", self.run(SERVER, invite), re.MULTILINE)

        *install, ship = (one.code for one in section("On the second machine"))
        for command in install:
            self.run(WEB, command)
        self.run(WEB, f"echo {self.invitation} | {ship}")
        self.run(
            WEB,
            f"umask 077; mkdir -p /var/log/nginx; seq -f 'ERROR no stock %g' {ERROR_COUNT} "
            ">> /var/log/nginx/shop.log",
        )
        wait_until(self.webhook.accepted, "the alert's notification")

    def check_the_result(self) -> None:
        for address in (SERVER, WEB):
            assert self.run(address, VERIFY_UNITS) == ""
        self.run(WEB, f"test -e {STATE}/millstream-ship.service.enabled")
        # The machine has no journal. The service reports this, and sends the files.
        self.run(WEB, f"grep journalctl {STATE}/millstream-ship.service.output")
        enabled = sorted(path.stem for path in STATE.glob("*.enabled"))
        assert enabled == [
            "millstream-backup.timer",
            "millstream-renew.timer",
            "millstream.service",
        ]
        assert "150m" in (SETTINGS / "node.toml").read_text()
        trusted = ssl.create_default_context(cafile=SETTINGS / "security/ca.pem")
        page = httpx.get(f"https://{HOST}:9092", verify=trusted, trust_env=False, timeout=60)
        assert "<html" in page.text

        self.run(SERVER, AS_ADMIN)
        as_user = f"MILLSTREAM_USERNAME=admin MILLSTREAM_PASSWORD={self.password} millstream"
        assert self.run(SERVER, f"{as_user} search @logs stock --count -q") == f"{ERROR_COUNT}\n"
        self.run(SERVER, "millstream topic describe-config logs | grep -E '2592000000|30d'")
        as_shipper = "millstream search logs --config /etc/millstream-ship/client.properties"
        assert "READ" in self.run(WEB, f"! {as_shipper}")
        self.run(SERVER, f"! runuser -u millstream -- cat {SETTINGS}/security/ca.key")
        self.run(SERVER, f"! runuser -u nobody -- cat {SETTINGS}/security/admin.token")
        assert (
            "check the security settings" not in (STATE / "millstream.service.output").read_text()
        )
        self.run(SERVER, "millstream cluster health")

    def run_setup_again(self) -> None:
        node_file = SETTINGS / "node.toml"
        node_file.write_text(f"{node_file.read_text()}# The owner's comment\n")
        kept = [node_file, SETTINGS / "security/ca.pem", SETTINGS / "security/admin.token"]
        contents = [path.read_text() for path in kept]
        pid = running_pid("millstream.service")

        assert "user admin" not in self.run(SERVER, section("On the server")[3].code)
        assert "soon" in self.run(SERVER, "! millstream setup server --retention soon")
        assert "to rename it" in self.run(SERVER, "! millstream setup server 10.0.0.1")
        assert "temporary" in self.run(SERVER, "! millstream setup server --backup /tmp/backup")

        assert [path.read_text() for path in kept] == contents
        assert running_pid("millstream.service") == pid
        partial = f"! echo {self.invitation[:-20]} | millstream setup ship"
        assert "incomplete" in self.run(WEB, partial)
        self.run(WEB, "millstream setup ship && grep nginx /etc/default/millstream-ship")

    def name_secret_files(self) -> None:
        pid = running_pid("millstream.service")
        setup = (
            "millstream setup server -X console.enable=true -X sso.client.id=millstream "
            f"-X console.url=https://{HOST}:9092 -X jwt.issuer=https://localhost:1 "
            "-X sso.client.secret.file="
        )
        assert "No such file" in self.run(SERVER, f"! {setup}secret")
        assert running_pid("millstream.service") == pid
        self.run(SERVER, f"(umask 077; seq -s '' 30 > secret); {setup}secret")
        self.run(SERVER, f"runuser -u millstream -- cat {SETTINGS}/security/sso.client.secret")
        self.run(SERVER, f"cp -p secret {SETTINGS} && {setup}{SETTINGS}/secret")

    def renew_the_certificate(self) -> None:
        def served() -> str:
            return ssl.get_server_certificate((HOST, 9092))

        self.run(SERVER, "millstream setup renew")
        issued = (SETTINGS / "security/node-1.pem").read_text()
        wait_until(lambda: served() in issued, "the renewed certificate", pause_s=0.5)

    def ship_to_one_topic(self) -> None:
        invitation = self.run(SERVER, "millstream setup invite web-2 --topic logs.shop -q").strip()
        ship = f"echo {invitation} | millstream setup ship"
        assert "only for the topic logs.shop" in self.run(WEB, f"! {ship} --topic logs")
        self.run(WEB, f"{ship} && echo 'INFO separate' >> /var/log/nginx/shop.log")
        search = "millstream search logs.shop separate 2> notes || true"
        wait_until(lambda: self.run(SERVER, search), "a line in the team's topic", pause_s=2)

    def restore_on_a_spare_machine(self) -> None:
        self.run(SERVER, "systemctl restart millstream-backup")  # as the timer does
        self.run(SERVER, f"millstream backup verify /mnt/backup && cp -a /mnt/backup {self.folder}")
        self.run(SPARE, f"cp -r {self.folder}/backup /mnt")
        *install, setup, _, _ = section("On the server")
        for command in install:
            self.run(SPARE, command.code)
        self.run(SERVER, f"cp -r {SETTINGS} {self.folder}/saved")
        put_back = f"cp -rT {self.folder}/saved {SETTINGS}"
        refused = self.run(SPARE, f"{put_back} && ! {setup.code}")
        assert "has no data" in refused
        self.run(SPARE, "test ! -e /var/lib/millstream")
        restore = "millstream restore --from /mnt/backup --data /var/lib/millstream"
        assert "setup server" in self.run(SPARE, restore)
        assert "user admin" not in self.run(SPARE, setup.code)
        assert self.count(SPARE, "stock") == ERROR_COUNT
        assert "systemctl stop" in self.run(SPARE, f"! {restore}")

        self.run(WEB, f"cp /etc/hosts hosts && echo '{SPARE} {HOST}' > /etc/hosts")
        self.run(WEB, "systemctl restart millstream-ship")
        self.run(WEB, "echo 'INFO moved' >> /var/log/nginx/shop.log")
        wait_until(
            lambda: self.count(SPARE, "level=info moved"), "a line after the restore", pause_s=2
        )
        self.run(WEB, "cat hosts > /etc/hosts && systemctl restart millstream-ship")
        self.run(SPARE, "systemctl stop millstream")

    def restore_without_the_settings(self) -> None:
        self.run(SPARE, f"rm -r {SETTINGS} /var/lib/millstream /mnt/backup")
        self.run(SPARE, f"cp -r {self.folder}/backup /mnt")
        self.run(SPARE, "millstream restore --from /mnt/backup --data /var/lib/millstream")
        assert "gets a new CA" in self.run(SPARE, f"millstream setup server {HOST}")
        assert self.count(SPARE, "stock") == ERROR_COUNT
        too_late = f"cp -rT {self.folder}/saved {SETTINGS} && ! millstream setup server"
        assert "systemctl stop" in self.run(SPARE, too_late)
        self.run(SPARE, "systemctl stop millstream")

    def exceed_the_disk_limit(self) -> None:
        often = "-X log.retention.check.interval.ms=500 -X log.seal.niceness=0"
        self.run(SERVER, f"millstream setup server --disk-limit 4MB {often}")
        chance = random.Random(1)
        lines = [
            b"oldest_line",
            *(base64.b64encode(chance.randbytes(750)) for _ in range(12_000)),
            b"newest_line",
        ]
        (self.machines.folder(SERVER) / "flood").write_bytes(b"\n".join(lines))
        self.run(SERVER, "millstream produce logs.flood < flood")
        wait_until(lambda: not self.count(SERVER, "oldest_line"), "a deletion", pause_s=2)
        assert self.count(SERVER, "newest_line") == 1
        assert self.count(SERVER, '"no stock"') == ERROR_COUNT

    def grow(self) -> None:
        growing = examples(ROOT / "docs/operating/growing.md")
        (prepare,) = section("From one server", growing)
        self.run(SERVER, f"set -e\n{prepare.code}")
        self.run(SERVER, f"tar -cf {self.folder}/settings.tar --exclude ca.key {SETTINGS}")
        self.run(WEB, f"tar -xf {self.folder}/settings.tar -C /")
        own = f"s/^node.id = .*/node.id = 2/; s/node-1/node-2/; /^advertised/s/{HOST}/{WEB}/"
        self.run(WEB, f"sed -i '{own}' {SETTINGS}/node.toml")
        (steps,) = section("Running under systemd", examples(ROOT / "docs/operating/deploying.md"))
        joining = steps.code.replace("format", "format --join")
        self.machines[WEB].check(replace(steps, code=f"set -e\n{joining}"))
        self.run(SERVER, f"until millstream cluster describe | grep {WEB}; do sleep 1; done")
        self.run(SERVER, f"millstream metadata quorum add 2@{WEB}:9092 --timeout 55s")
        self.run(WEB, "echo 'INFO grown' >> /var/log/nginx/shop.log")
        wait_until(
            lambda: self.count(SERVER, "level=info grown"), "a line after the growth", pause_s=2
        )

    def use_an_own_certificate(self) -> None:
        (command,) = section("Using your own certificate")
        live = Path("/etc/letsencrypt/live", HOST)
        live.mkdir(mode=0o700, parents=True)
        pids = set()
        for issuer in ("first", "renewing"):
            authority = Authority(self.folder / issuer)
            certificate, key = authority.issue("public", HOST)
            (live / "fullchain.pem").write_bytes(certificate.read_bytes())
            (live / "privkey.pem").write_bytes(key.read_bytes())
            assert f"console is at https://{HOST}\n" in self.run(SERVER, command.code)
            trusted = ssl.create_default_context(cafile=authority.ca)
            wait_until(lambda: is_trusted(trusted), "the new certificate", pause_s=0.5)  # noqa: B023
            page = httpx.get(f"https://{HOST}", verify=trusted, trust_env=False, timeout=60)
            assert "<html" in page.text
            pids.add(running_pid("millstream.service"))
        assert len(pids) == 1
        self.run(WEB, "echo 'INFO renewed' >> /var/log/nginx/shop.log")
        wait_until(
            lambda: self.count(SERVER, "level=info renewed"), "a line after the renewal", pause_s=2
        )


def is_trusted(context: ssl.SSLContext) -> bool:
    try:
        with context.wrap_socket(socket.create_connection((HOST, 443)), server_hostname=HOST):
            return True
    except ssl.SSLCertVerificationError:
        return False


def main(folder: Path, *steps: str) -> None:
    with Webhook() as webhook:
        story = Story(folder, webhook)
        try:
            for step in ("follow_the_page", "check_the_result", *steps):
                getattr(story, step)()
        finally:
            for address in (SERVER, WEB, SPARE):
                print(story.run(address, f"tail -v -n 8 {STATE}/*.output || true"))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
