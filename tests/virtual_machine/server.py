"""Installs the server of docs/operating/one-server.md in a guest, with the page's own commands.

The guest is also the page's second machine. Commands that download packages run before it boots.
"""

import re
import secrets
import shlex
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.cluster.machines.one_server import HOST, section
from tests.fakes.webhook import Webhook
from tests.repository import ROOT
from tests.virtual_machine import writes
from tests.virtual_machine.guest import ADDRESS, TIMEOUT_S, Guest, Hardware, booted
from tests.virtual_machine.root_folder import RootFolder, clone
from tests.waiting import wait_until

CLONE = "/srv/millstream"
PYTHON = "/opt/millstream/bin/python"
SECURITY = "/etc/millstream/security"
LOG_FILE = "/var/log/nginx/shop.log"
*_INSTALL, _SETUP, _ALERT, _INVITE = (one.code for one in section("On the server"))
_SHIP = section("On the second machine")[-1].code
_CONSUME_LOGS = "millstream consume logs --exit"
_PAGE = ROOT / "docs/operating/one-server.md"


def maintenance(task: str) -> list[str]:
    """Return the commands in the row of the page's last table that begins with these words."""
    [row] = re.findall(rf"^\| \[?{task}\b.*", _PAGE.read_text(), re.MULTILINE)
    return [code for code in re.findall("`(.*?)`", row) if " " in code]


def install(root: RootFolder, commit: str) -> None:
    """Install Millstream from a clone at that commit, with the page's commands."""
    clone(commit, root / CLONE)
    root.run(f"apt-get update; apt-get install -y git\n{''.join(_INSTALL)}", CLONE)
    root.write("/etc/hosts", f"127.0.0.1 localhost guest\n{ADDRESS} {HOST}\n")
    (root / LOG_FILE).parent.mkdir()


class Server:
    """A running server, which ships its own journal and log files."""

    def __init__(self, guest: Guest, webhook: Webhook) -> None:
        self.guest = guest
        self.run = guest.run
        self.webhook = webhook
        [self.password] = re.findall("^The password .*: (.+)$", self.run(_SETUP), re.MULTILINE)
        self.run(f"WEBHOOK_URL={webhook.url}\n{_ALERT}")
        self.run(_SHIP, feed=self.run(_INVITE))

    def wait(self, condition: Callable[[], object], subject: str) -> None:
        wait_until(condition, subject, pause_s=5, timeout_s=TIMEOUT_S)

    def show(self, unit: str, name: str) -> str:
        """Return a property of a unit."""
        return self.run(f"systemctl show --value --property={name} {unit}").strip()

    def wait_until_healthy(self) -> None:
        health = "millstream health || true"
        self.wait(lambda: self.run(health).startswith("MILLSTREAM OK"), "a healthy node")

    def wait_until_shipped(self, word: str) -> None:
        """Wait until the server has all of the machine's numbered lines with this word."""

        def lines(command: str) -> set[str]:
            return set(re.findall(rf"\b{word} (?:journal|file) \d+", self.run(command)))

        local = lines(f"journalctl --output=cat; cat {LOG_FILE}")
        self.wait(lambda: local <= lines(_CONSUME_LOGS), f"the shipped lines with {word}")

    def check_logs_arrive(self) -> None:
        """Check that new lines of both kinds arrive once, and the first line of this boot too."""
        word = f"marker{secrets.token_hex(4)}"
        self.run(f"logger {word} journal 0; echo {word} file 0 >> {LOG_FILE}")
        self.wait_until_shipped(word)
        assert self.run(f"millstream search @logs {word} --count") == "2\n"
        boot = self.guest.boot_id().replace("-", "")
        assert re.search(f"Linux version.*{boot}", self.run(_CONSUME_LOGS))

    def writing(self, topic: str) -> AbstractContextManager[list[int]]:
        """Write to a new topic, and log each acknowledged number."""
        self.run(f"millstream topic create {topic}")
        settings = f"$(cat {SECURITY}/admin.properties)"
        script = f"{PYTHON} -c {shlex.quote(writes.WRITER)} {topic} {LOG_FILE} {settings}"
        return writes.writing(self.guest.command(script))

    def check_nothing_is_lost(self, topic: str, acknowledged: list[int]) -> None:
        writes.check_nothing_is_lost(self.run(f"millstream consume {topic} --exit"), acknowledged)


@contextmanager
def running_server(root: RootFolder, folder: Path, cpu: str) -> Iterator[Server]:
    """Boot an installed system, and follow the page."""
    with Webhook() as webhook:
        address = f"127.0.0.1:{webhook.server_port}"
        tunnels = ["-R", f"{address}:{address}"]
        with booted(root, folder, Hardware(cpu, memory_gb=2), tunnels) as guest:
            yield Server(guest, webhook)
