"""Runs the commands of the guide, as they are printed there."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum
from pathlib import Path

from millstream_server.local_cluster.process import NodeProcess
from tests.cluster.manual import examples
from tests.repository import ROOT
from tools.figures import progress
from tools.migration.cluster import Cluster
from tools.migration.content import TOPICS
from tools.migration.waiting import TIMEOUT_S, MigrationError

PAGE = ROOT / "docs/operating/migrating.md"
# The section whose commands only set example values for the variables, and are not run.
VARIABLES = "Before you start"
_LOG_LINES_SHOWN = 40
_MIRROR_MAKER = "connect-mirror-maker.sh"


class Step(Enum):
    """The headings of the sections that have commands."""

    START = "1. Start MirrorMaker"
    COPY = "2. Wait for the existing records"
    CONSUMERS = "3. Move the consumers"
    PRODUCERS = "4. Stop the producers"
    SETTINGS = "5. Stop MirrorMaker and start the producers"
    CLEAN_UP = "6. Clean up"
    BACK = "Going back to Kafka"


def script(heading: str) -> str:
    """Return the commands of a section."""
    return "".join(
        one.code for one in examples(PAGE) if (one.heading, one.language) == (heading, "sh")
    )


class Guide:
    """The guide for one direction. ``scripts`` is the folder with Kafka's scripts."""

    def __init__(self, source: Cluster, target: Cluster, scripts: Path) -> None:
        self.source = source
        self.target = target
        self._variables = {
            # KAFKA and MILLSTREAM
            **{cluster.name.upper(): cluster.bootstrap for cluster in (source, target)},
            "SOURCE": source.bootstrap,
            "TARGET": target.bootstrap,
            "TOPICS": TOPICS,
            "REPLICATION_FACTOR": str(target.replication_factor),
            "PATH": f"{scripts}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        }

    def _command(self, code: str) -> list[str]:
        given = [f"{name}={value}" for name, value in self._variables.items()]
        shell = ["bash", "-e", "-o", "pipefail", "-c", code]
        return ["/usr/bin/env", f"--chdir={ROOT}", *given, *shell]

    def attempt(self, step: Step) -> subprocess.CompletedProcess[str]:
        """Run the commands of a step, which may fail."""
        return subprocess.run(
            ["timeout", "--verbose", str(TIMEOUT_S), *self._command(script(step.value))],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )

    def run(self, step: Step) -> None:
        """Run the commands of a step. Raises MigrationError."""
        progress(step.value)
        done = self.attempt(step)
        progress(done.stdout)
        if done.returncode:
            raise MigrationError(f"a command in '{step.value}' failed with {done.returncode}")

    @contextmanager
    def mirror_maker(self, log: Path) -> Iterator[None]:
        """Run MirrorMaker during the block. If the block fails, show the end of its log."""
        progress(Step.START.value)
        command = self._command(
            script(Step.START.value).replace(_MIRROR_MAKER, f"exec {_MIRROR_MAKER}")
        )
        process = NodeProcess(command, log, outlive_parent=False)
        process.start()
        try:
            yield
            process.terminate()
            if not process.wait(TIMEOUT_S):
                raise MigrationError("MirrorMaker did not stop")
        except Exception:
            progress("\n  ".join(["MirrorMaker's log:", *process.log_tail(_LOG_LINES_SHOWN)]))
            raise
        finally:
            process.kill()
