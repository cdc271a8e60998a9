"""Runs the application in ``tasks.py`` with real ``celery worker`` processes."""

import json
import os
import signal
import subprocess
import sys
import tomllib
import uuid
from contextlib import suppress
from pathlib import Path
from typing import Any

from celery import Celery

import millstream.celery  # noqa: F401
from millstream import Admin, Consumer, ConsumerRecord, NewTopic, Producer
from tests.waiting import LIMIT_S, wait_until

ROOT = Path(__file__).resolve().parents[3]
# Tasks are then acknowledged when they finish, and not when they start.
LATE = {"task_acks_late": True}


def install_entry_point(folder: Path) -> None:
    """Make ``folder`` declare the plug-in of pyproject.toml, which an older install may lack."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    [(name, target)] = project["entry-points"]["kombu.serializers"].items()
    metadata = folder / "millstream_plugin-0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: millstream-plugin\nVersion: 0\n")
    (metadata / "entry_points.txt").write_text(f"[kombu.serializers]\n{name} = {target}\n")


class Worker:
    """A worker in a process group of its own."""

    def __init__(self, name: str, command: list[str], folder: Path, environment: dict) -> None:
        self.name = name
        self._log = folder / f"{name}.log"
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                command,
                cwd=folder,
                env=environment,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    @property
    def log(self) -> str:
        return self._log.read_text()

    def wait_for_log(self, text: str, count: int = 1) -> None:
        def is_logged() -> bool:
            has_exited = self.process.poll() is not None
            found = self.log.count(text) >= count
            assert found or not has_exited, self.log
            return found

        wait_until(is_logged, lambda: f"{text!r} in:\n{self.log}")

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        self.process.send_signal(number)
        self.process.wait(LIMIT_S)

    def kill(self) -> None:
        """Kill the worker together with its pool."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Deployment:
    """The application in a namespace of its own. ``app`` sends tasks from the test's process."""

    def __init__(self, folder: Path, servers: str, options: dict | None = None, **settings: Any):
        self.folder = folder
        self.servers = servers
        self.namespace = f"app{uuid.uuid4().hex[:8]}"
        urls = [f"millstream://{server}/{self.namespace}" for server in servers.split(",")]
        self.settings = {
            "broker_url": ";".join(urls),
            "broker_transport_options": options or {},
            "broker_connection_timeout": 60,
            **settings,
        }
        self.app = Celery(set_as_current=False)
        self.app.conf.update(self.settings)
        self._journal = folder / "journal"
        self._journal.touch()
        self._workers: list[Worker] = []
        install_entry_point(folder)
        paths = [str(folder), str(Path(__file__).parent), os.environ.get("PYTHONPATH")]
        self.environment = {
            **os.environ,
            "C_FORCE_ROOT": "1",
            "JOURNAL": str(self._journal),
            "SETTINGS": json.dumps(self.settings),
            "PYTHONPATH": os.pathsep.join(filter(None, paths)),
        }

    def start_worker(self, *arguments: str, concurrency: int = 1) -> Worker:
        name = f"worker{len(self._workers)}@test"
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-l", "info"]
        command += ["-n", name, "-c", str(concurrency), *arguments]
        worker = Worker(name, command, self.folder, self.environment)
        self._workers.append(worker)
        worker.wait_for_log(" ready.")
        return worker

    def run(self, *arguments: str) -> str:
        """Run Python with these arguments beside the application, and return its output."""
        done = subprocess.run(
            [sys.executable, *arguments],
            env=self.environment,
            cwd=self.folder,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def send(self, task: str, *arguments: Any, **options: Any) -> Any:
        return self.app.send_task(task, arguments, **options)

    def allow(self, label: str) -> None:
        """Let the tasks with this label finish."""
        (self.folder / label).touch()

    def starts(self, label: str | None = None) -> list[dict]:
        """The starts of the tasks with a label, or of all tasks."""
        *lines, _ = self._journal.read_text().split("\n")
        return [line for line in map(json.loads, lines) if label in (None, line["label"])]

    def wait_for_starts(self, label: str | None, count: int = 1) -> list[dict]:
        wait_until(lambda: len(self.starts(label)) >= count, lambda: self._report(str(label)))
        return self.starts(label)

    def count(self, field: str) -> int:
        """The sum of a field, such as ``depth``, over the partitions of the task topics."""
        with Admin(bootstrap_servers=self.servers) as admin:
            partitions = admin.describe_queue(self.namespace).partitions
        return sum(getattr(one, field) for one in partitions if not one.topic.endswith(".failed"))

    def wait_for_count(self, field: str, count: int) -> None:
        wait_until(lambda: self.count(field) == count, lambda: self._report(field), pause_s=0.2)

    def waiting(self, queue: str = "celery") -> int:
        with self.app.connection() as connection:
            return connection.default_channel.queue_declare(queue, passive=True).message_count

    def delete_topic(self, queue: str) -> None:
        """Delete a queue's topic, and wait until the only broker knows that.

        Until then, the broker still appends to the topic. It learns of changes in order, so it
        knows of the deletion once it appends to a later topic.
        """
        later = f"{self.namespace}-later"
        with Admin(bootstrap_servers=self.servers) as admin:
            admin.delete_topics([f"{self.namespace}.{queue}"])
            admin.create_topics([NewTopic(later, 1)])
        with Producer(bootstrap_servers=self.servers) as producer:
            producer.send_and_wait(later, b"")

    def dead_letters(self, count: int) -> list[ConsumerRecord]:
        self.wait_for_count("dead_letters", count)
        topic = f"{self.namespace}.celery.failed"
        with Consumer(topic, bootstrap_servers=self.servers, auto_offset_reset="earliest") as dead:
            return dead.consume(count, LIMIT_S)

    def _report(self, subject: str) -> str:
        return "\n".join([subject, *(worker.log[-6000:] for worker in self._workers)])

    def close(self) -> None:
        for worker in self._workers:
            worker.kill()
        self.app.close()
