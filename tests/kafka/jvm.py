"""Commands for Kafka's programs in Java, which Maven fetches into its own repository."""

import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.cluster.programs import installed

# They live for a second or two, most of which is their start.
_OPTIONS = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xmx512m",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
]


@cache
def _class_path():
    pom = Path(__file__).with_name("pom.xml")
    maven = [installed("mvn", "maven"), "--quiet", "--batch-mode", "--file", pom]
    with tempfile.TemporaryDirectory() as folder:
        listed = Path(folder, "class-path")
        goal = ["dependency:build-classpath", f"-Dmdep.outputFile={listed}"]
        subprocess.run([*maven, *goal], check=True)
        return listed.read_text()


def java(main):
    return [installed("java", "default-jdk-headless"), *_OPTIONS, "-cp", _class_path(), main]
