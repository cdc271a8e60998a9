"""Quix Streams: the page has the whole program."""

import sys
from pathlib import Path

from tools.ecosystem.programs import install_python_package
from tools.ecosystem.word_count import StreamProcessor


class QuixStreams(StreamProcessor):
    title = "Quix Streams"
    version = "3.28.1"
    guarantees = ('"exactly-once"', '"at-least-once"')

    @property
    def _installed(self) -> Path:
        return self.programs / f"quixstreams-{self.version}"

    def install(self) -> None:
        install_python_package(f"quixstreams=={self.version}", self._installed)

    def command(self, example: str, local: Path) -> list[str]:
        script = local / "job.py"
        script.write_text(example)
        variables = [f"PYTHONPATH={self._installed}", f"Quix__State__Dir={local}/state"]
        return [*variables, sys.executable, str(script)]
