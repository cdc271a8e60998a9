"""Flink: the page's SQL runs on an embedded cluster, which is killed and restored."""

from pathlib import Path

from tools.ecosystem.programs import Process, install_java_job, java_job
from tools.ecosystem.word_count import StreamProcessor

_CONNECTOR_VERSION = "5.0.0-2.2"
_LOOPBACK = ("jobmanager.bind-host", "taskmanager.bind-host", "rest.bind-address")


class Flink(StreamProcessor):
    title = "Flink"
    version = "2.2.1"
    guarantees = ("'exactly-once'", "'at-least-once'")
    internal_topics = ()

    @property
    def _installed(self) -> Path:
        return self.programs / f"flink-{self.version}-kafka-{_CONNECTOR_VERSION}"

    def install(self) -> None:
        versions = {"flink.version": self.version, "connector.version": _CONNECTOR_VERSION}
        install_java_job("flink_pom.xml", "SqlScript", versions, self._installed)

    def command(self, example: str, local: Path) -> list[str]:
        checkpoints = self.folder / "checkpoints"
        settings = {
            **dict.fromkeys(_LOOPBACK, "127.0.0.1"),
            "parallelism.default": "2",
            "execution.checkpointing.dir": checkpoints.as_uri(),
        }
        if completed := list(checkpoints.glob("*/chk-*/_metadata")):
            latest = max(completed, key=lambda path: int(path.parent.name.removeprefix("chk-")))
            settings["execution.state-recovery.path"] = latest.parent.as_uri()
        script = local / "job.sql"
        statements = [f"SET '{name}' = '{value}';\n" for name, value in settings.items()]
        script.write_text("".join([*statements, example]))
        return [*java_job("SqlScript", self._installed, local), str(script)]

    def stop(self, job: Process) -> None:
        job.kill()
