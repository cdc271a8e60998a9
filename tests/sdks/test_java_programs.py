"""Runs whole Java programs: how they are packaged, how they exit, and the README's threads."""

import re
import subprocess
import textwrap

import grpc
import pytest

from tests.programs import QUICK_JVM, quick_jvm_environment
from tests.repository import ROOT
from tests.sdks.driver import PATIENCE_S, record, values
from tests.sdks.languages import build
from tests.sdks.relay import Abort
from tests.sdks.steps import committed, numbered, numbers
from tests.sdks.test_published import copy_sources

pytestmark = [pytest.mark.full, pytest.mark.parametrize("language", ["java"], indirect=True)]
SDK = ROOT / "client_sdk/java"
PROGRAM = """
import dev.millstream.*;
public class App {
  public static void main(String[] arguments) {
    var builder = Producer.builder().bootstrapServers(arguments[0]).set("linger.ms", 100_000);
    var record = ProducerRecord.to(arguments[1]).value("hello");
    %s
  }
}
"""
SEND = "try (var producer = builder.build()) { producer.send(record); }"
# The goal and the configuration of each Maven plug-in that packs a program with its dependencies.
PACKERS = {
    "shade": ("3.6.1", "shade", "<outputFile>target/app.jar</outputFile>"),
    "assembly": (
        "3.7.1",
        "single",
        "<finalName>app</finalName><appendAssemblyId>false</appendAssemblyId>"
        "<descriptorRefs><descriptorRef>jar-with-dependencies</descriptorRef></descriptorRefs>",
    ),
}
PACKED_PROJECT = """
<project><modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>{name}</artifactId><version>1</version>
  <properties><maven.compiler.release>25</maven.compiler.release></properties>
  <dependencies><dependency>
    <groupId>dev.millstream</groupId><artifactId>millstream</artifactId><version>{sdk}</version>
  </dependency></dependencies>
  <build><plugins><plugin>
    <artifactId>maven-{name}-plugin</artifactId><version>{0}</version>
    <executions><execution><phase>package</phase><goals><goal>{1}</goal></goals></execution></executions>
    <configuration>{2}</configuration>
  </plugin></plugins></build>
</project>
"""
ALL_PROJECTS = """
<project><modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>all</artifactId><version>1</version><packaging>pom</packaging>
  <modules><module>client_sdk/java</module><module>shade</module><module>assembly</module></modules>
</project>
"""


def refuse(_):
    raise Abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")


def class_path():
    build("java", "driver")
    return f"{SDK}/target/classes:{SDK}/target/test-classes:{(SDK / 'build/classpath').read_text()}"


def java(path, *arguments):
    command = ["java", *QUICK_JVM, "-cp", path, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)


@pytest.fixture
def run(stage, tmp_path):
    def run(code, topic, path=None):
        (tmp_path / "App.java").write_text(PROGRAM % code)
        return java(path or class_path(), tmp_path / "App.java", stage.address, topic)

    return run


def test_sends_from_one_jar_that_has_all_dependencies(stage, tmp_path):
    copy_sources(tmp_path, "protos", "client_sdk/java")
    version = re.search(r"<version>(.+?)<", (SDK / "pom.xml").read_text())[1]
    (tmp_path / "pom.xml").write_text(ALL_PROJECTS)
    for name, plugin in PACKERS.items():
        (tmp_path / name / "src/main/java").mkdir(parents=True)
        (tmp_path / name / "src/main/java/App.java").write_text(PROGRAM % SEND)
        (tmp_path / name / "pom.xml").write_text(
            PACKED_PROJECT.format(*plugin, name=name, sdk=version)
        )
    command = ["mvn", "-B", "-q", "package", "-Dmaven.test.skip", "-P", "used-stubs"]
    subprocess.run(command, cwd=tmp_path, env=quick_jvm_environment(), check=True)
    topic = stage.topic()
    for name in PACKERS:
        done = java(tmp_path / name / "target/app.jar", "App", stage.address, topic)
        assert done.returncode == 0, done.stderr
    assert values(stage.driver().consumer(topic).read(2)) == [b"hello"] * 2


def test_names_the_class_that_its_thread_cannot_load(stage, run):
    path = ":".join(one for one in class_path().split(":") if "perfmark" not in one)
    done = run(SEND, stage.topic(), path=path)
    assert done.returncode == 1
    assert "Caused by: java.lang.NoClassDefFoundError: io/perfmark" in done.stderr


@pytest.mark.parametrize("end", ["", "System.exit(0);"], ids=["return", "exit"])
def test_sends_buffered_records_when_the_program_exits_without_close(stage, run, end):
    topic = stage.topic()
    done = run(f"builder.build().send(record); {end}", topic)
    assert "without closing a producer" in done.stderr
    assert values(stage.driver().consumer(topic).read(1)) == [b"hello"]


def test_exits_and_counts_the_lost_records_when_the_broker_stores_nothing(stage, relay, run):
    relay.on_request["Publish"] = refuse
    done = run("builder.build().send(record);", stage.topic())
    assert "not acknowledged before the exit: 1" in done.stderr


def test_commits_no_record_that_a_thread_of_the_readme_has_not_finished(stage):
    section = (SDK / "README.md").read_text().partition("in other threads\n")[2]
    shown = re.search(r"```java\n(.*?)```", section, re.DOTALL)[1]
    assert textwrap.indent(shown, "    ") in (SDK / "examples/ProcessInThreads.java").read_text()
    topic, driver = stage.topic(2), stage.driver().producer()
    command = ["java", *QUICK_JVM, "-cp", class_path(), "ProcessInThreads"]
    with subprocess.Popen(
        [*command, stage.address, topic, topic], stdout=subprocess.PIPE
    ) as program:
        try:
            driver.deliver(numbered(topic, 10, partitions=2))
            assert sorted(program.stdout.readline().strip() for _ in range(10)) == numbers(10)
            driver.deliver([record(topic, b"not a number", partition=0)])
            driver.deliver([record(topic, b"10", partition=0)])
            assert program.wait(PATIENCE_S) == 1
        finally:
            program.kill()
    assert committed(stage, topic) == 10
