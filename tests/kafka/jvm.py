"""Builds the command lines of Kafka's Java programs, which Maven downloads into its repository."""

import atexit
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.programs import QUICK_JVM, installed, quick_jvm_environment

_OPTIONS = [
    *QUICK_JVM,
    "-Xmx512m",
    # The JVM prints its own warnings to stdout, which tests parse.
    "-Xlog:disable",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
]


@cache
def _class_path():
    pom = Path(__file__).with_name("pom.xml")
    maven = [installed("mvn", "maven"), "--quiet", "--batch-mode", "--file", pom]
    with tempfile.TemporaryDirectory() as folder:
        listed = Path(folder, "class-path")
        goal = ["dependency:build-classpath", f"-Dmdep.outputFile={listed}"]
        subprocess.run([*maven, *goal], env=quick_jvm_environment(), check=True)
        return listed.read_text()


class _ClassArchives:
    """Halves the CPU time of a start with class data sharing (JEP 350).

    The first run of a main class writes the classes that it loaded to an archive when it exits, and
    later runs map that archive. Each test process has its own archives, and a test waits for a
    program's exit before it starts the next program, so no run reads an incomplete archive.
    """

    def __init__(self, program):
        version = subprocess.run([program, "-version"], capture_output=True, text=True, check=True)
        # Without the JDK's base archive, the JVM rejects the option that writes an archive.
        self._is_supported = "sharing" in version.stderr
        self._folder = tempfile.mkdtemp(prefix="millstream-jvm-")
        atexit.register(shutil.rmtree, self._folder, ignore_errors=True)
        self._started = set()

    def options(self, main):
        archive = Path(self._folder, f"{main}.jsa")
        if archive.exists():
            return [f"-XX:SharedArchiveFile={archive}"]
        if main in self._started or not self._is_supported:
            return []
        self._started.add(main)
        return [f"-XX:ArchiveClassesAtExit={archive}"]


_archives = cache(_ClassArchives)


def java(main):
    """Return the command that runs a main class. Skips the test if Java or Maven is missing."""
    program = installed("java", "default-jdk-headless")
    return [program, *_OPTIONS, *_archives(program).options(main), "-cp", _class_path(), main]
