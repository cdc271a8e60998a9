"""Changes the voters as in docs/operating/changing-a-cluster.md, with the likely mistakes.

Usage: python -m tests.cluster.machines.quorum_changes FOLDER
"""

import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from millstream import Admin, InvalidRequestError, NewTopic, NodeInUseError
from tests.cluster.machines.network import Machines
from tests.cluster.manual import ROOT, Example, examples
from tests.waiting import wait_until

INITIAL = {node_id: f"10.0.0.{node_id}" for node_id in (1, 2, 3)}
BROKER = "10.0.0.9"
ENVIRONMENT = {"MILLSTREAM_BOOTSTRAP_SERVERS": f"{BROKER}:9092"}
PAGE = {
    example.code.split()[3]: example.code
    for example in examples(ROOT / "docs/operating/changing-a-cluster.md")
    if example.heading.endswith("a voter")
}


class Story:
    def __init__(self, folder: Path) -> None:
        self.machines = Machines(folder, ENVIRONMENT)

    def run(self, command: str, host: str = BROKER) -> None:
        self.machines[host].check(Example("", "", "sh", command))

    def change(self, verb: str, flags: str = "") -> None:
        self.run(f"{PAGE[verb].strip()} --timeout 55s {flags}")

    def configure(
        self, node_id: int, host: str, voters: dict[int, str] = INITIAL, role: str = "metadata"
    ) -> None:
        listed = ",".join(f"{one}@{address}:9092" for one, address in voters.items())
        (self.machines.folder(host) / f"node-{node_id}.toml").write_text(
            f'node.id = {node_id}\nprocess.roles = "{role}"\ncluster.id = "c"\n'
            f'listeners = "{host}:9092"\ncontroller.quorum.voters = "{listed}"\n'
            "plaintext.allow = true\nraft.snapshot.entries = 20\n"
        )

    def serve(self, node_id: int, host: str) -> None:
        command = f"millstream serve --config node-{node_id}.toml"
        self.machines[host].start(Example("", "", "sh", command))

    def serve_together(self, hosts: dict[int, str]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.serve, hosts, hosts.values()))

    def join(self, node_id: int, host: str) -> None:
        format_, _ = PAGE["--config"].replace("node-4", f"node-{node_id}").splitlines()
        self.run(format_, host)
        self.serve(node_id, host)

    def format_fails(self, arguments: str, host: str, message: str) -> None:
        self.run(f"! millstream format {arguments} 2>error && grep -F -- '{message}' error", host)

    def copy(self, source: str, target: str) -> None:
        self.machines[source].close()
        data = "millstream-data"
        shutil.move(self.machines.folder(source) / data, self.machines.folder(target) / data)


def voters(admin: Admin) -> dict[int, str]:
    return {one.node_id: one.address.removesuffix(":9092") for one in admin.describe_quorum().nodes}


def main(folder: Path) -> None:
    story = Story(folder)
    for node_id, host in INITIAL.items():
        story.configure(node_id, host)
        story.run(f"millstream format --config node-{node_id}.toml", host)
    story.serve_together(INITIAL)
    story.configure(9, BROKER, role="broker,coordinator")
    story.serve(9, BROKER)
    with Admin(bootstrap_servers=f"{BROKER}:9092", default_api_timeout_ms=120_000) as admin:
        admin.create_topics([NewTopic("before", 1)])

        story.configure(4, "10.0.0.4", {**INITIAL, 4: "10.0.0.4"})
        story.format_fails("--config node-4.toml", "10.0.0.4", "format --join")
        story.join(4, "10.0.0.4")
        with pytest.raises(InvalidRequestError, match="is node 4 of cluster c, not node 7"):
            admin.add_voter(7, "10.0.0.4:9092")
        story.change("add")
        story.change("remove", "--yes")
        story.machines.lose("10.0.0.1")
        assert voters(admin).keys() == {2, 3, 4}

        story.configure(5, "10.0.0.5")
        story.join(5, "10.0.0.5")
        story.machines.lose("10.0.0.2")
        with pytest.raises(NodeInUseError, match="would lose its majority"):
            admin.remove_voter(3)
        story.change("replace", "--yes")

        story.copy("10.0.0.3", "10.0.1.3")
        story.configure(3, "10.0.1.3", {**INITIAL, 3: "10.0.1.3"})
        story.serve(3, "10.0.1.3")
        story.change("move")
        assert voters(admin) == {3: "10.0.1.3", 4: "10.0.0.4", 5: "10.0.0.5"}

        # None of the addresses in the broker's settings is left.
        story.machines[BROKER].close()
        story.serve(9, BROKER)

        # A voter that was added loses its disk, and knows only one of the other voters.
        story.machines.lose("10.0.0.5")
        shutil.rmtree(story.machines.folder("10.0.0.5") / "millstream-data")
        story.configure(5, "10.0.0.5", {4: "10.0.0.4"})
        story.format_fails("--join --config node-5.toml", "10.0.0.5", "already a member")
        story.run("millstream format --replace-lost-disk --config node-5.toml", "10.0.0.5")
        story.serve(5, "10.0.0.5")

        # All voters get new addresses at once.
        moved = {3: "10.0.2.3", 4: "10.0.2.4", 5: "10.0.2.5"}
        for node_id, host in voters(admin).items():
            story.copy(host, moved[node_id])
            story.configure(node_id, moved[node_id], moved)
        story.machines.lose(BROKER)
        story.serve_together(moved)
        story.configure(9, BROKER, moved, role="broker,coordinator")
        story.serve(9, BROKER)
        for node_id, host in moved.items():
            admin.move_voter(node_id, f"{host}:9092")
        wait_until(lambda: voters(admin) == moved, "the new addresses", 0.5)
        admin.create_topics([NewTopic("after", 1)])
        assert sorted(admin.describe_configs(["before", "after"])) == ["after", "before"]


if __name__ == "__main__":
    main(Path(sys.argv[1]))
