"""Finds the commands in the manual (README.md and docs/), and runs them as a reader would.

A ``console`` block has commands after ``$`` and their output. An ``sh`` block has a script. A
``python`` block has a program, and a ``text`` block after it has the program's output. A block of
settings is saved under the file name that was mentioned last. A program whose first line names its
file, such as ``# shop.py``, is saved instead of run.
"""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import zip_longest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The address in the manual. Tests replace it with the address of their node.
ADDRESS = "127.0.0.1:9092"
TIMEOUT_S = 60.0

#: The text of each page of one version, by its path in the repository.
type Manual = Mapping[str, str]

_PART = re.compile(r"^#+ ([^\n]*)$|^( *)```(\w+)\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)
_DEFINITION = re.compile(r"^\w+\(\) \{.*?^\}$|^export [^\n]*", re.DOTALL | re.MULTILINE)
SETTINGS = ("toml", "properties")
_FILE = re.compile(rf"`([\w.-]+\.(?:{'|'.join(SETTINGS)}))`")
_PROGRAM_FILE = re.compile(r"# ([\w/.]+\.py)\n")
# Stands for the lines of output that the manual omits.
_MORE = "…\n"
_OMISSION = re.compile(f"^{_MORE}", re.MULTILINE)
# The output of a program that crashes: an omitted traceback, and its exception.
_CRASH = re.compile(rf"^{_MORE}\w+Error: ", re.MULTILINE)
# A node logs this whenever a busy machine does not run it for a moment.
_PAUSE_WARNING = re.compile(r'^\{.*"event": "controller was paused".*\}\n', re.MULTILINE)
# Patterns of output that differs between runs.
_CHANGING = re.compile(
    r'(?<="timestampMs": ")\d+|(?<="topicId": ")[^"]+|(?<=\(id )[^)]+|\d{4}-\d\d-\d\dT[\d:.]+Z'
    r"|(?<=Cluster )[0-9a-f-]{36}"
    r'|(?<="host": ")[^"]+|(?<="pid": )\d+'
)


@dataclass(frozen=True)
class Example:
    """A command to type, or a file to save and run."""

    page: str
    # The heading above the example.
    heading: str
    language: str
    code: str
    # The expected output, or None for any output. For settings, the name of their file.
    output: str | None = None

    def __str__(self) -> str:
        return f"{self.page}: {self.code.strip()}"

    @property
    def file(self) -> str | None:
        """The name under which the reader saves the example, if it is not run at once."""
        if self.language in SETTINGS:
            return self.output
        named = _PROGRAM_FILE.match(self.code)
        return named[1] if named and self.language == "python" else None


@cache
def current_manual() -> Manual:
    """Return the pages of this tree, including the READMEs of the SDKs."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("client_sdk/*/README.md")]
    return {str(page.relative_to(ROOT)): page.read_text(encoding="utf-8") for page in pages}


def sections(content: str) -> Iterator[tuple[str, str, str]]:
    """Yield the anchor, the heading line and the text of each section of a page. A section ends at
    the next heading of any level."""
    headings = [part for part in _PART.finditer(content) if part[1]]
    for heading, following in zip_longest(headings, headings[1:]):
        end = following.start() if following else None
        anchor = re.sub(r"[^\w -]", "", heading[1].lower()).replace(" ", "-")
        yield anchor, heading[0], content[heading.end() : end]


def examples(page: Path) -> list[Example]:
    """Everything on a page of this tree that can be run, in order."""
    return examples_of(current_manual(), str(page.relative_to(ROOT)))


def examples_of(manual: Manual, name: str) -> list[Example]:
    """Everything on a page of a manual that can be run, in order."""
    found: list[Example] = []
    heading = ""
    content = manual[name]
    for part in _PART.finditer(content):
        title, indent, language, text = part.groups("")
        heading = title or heading
        code = re.sub(f"^{indent}", "", text, flags=re.MULTILINE)
        if language == "console":
            found += (Example(name, heading, language, *one) for one in _typed(code))
        elif language in ("sh", "python"):
            found.append(Example(name, heading, language, code))
        elif language in SETTINGS:
            named = _FILE.findall(content, 0, part.start())
            found.append(Example(name, heading, language, code, named[-1]))
        elif language == "text" and found and found[-1].language == "python":
            found[-1] = replace(found[-1], output=code)
    return found


def _typed(block: str) -> Iterator[tuple[str, str | None]]:
    for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
        command = re.match(r"(?:.*\\\n)*.*\n", part)
        assert command is not None
        yield command[0], part[command.end() :] or None


def comparable(output: str) -> str:
    """Return the output with single spaces, and without the parts that differ between runs."""
    return " ".join(_CHANGING.sub("…", output).split())


def _shows(expected: str, printed: str) -> bool:
    """Return True if the manual shows this output, apart from the lines that it omits."""
    pattern = ".*".join(re.escape(comparable(part)) for part in _OMISSION.split(expected))
    return re.fullmatch(pattern, comparable(printed)) is not None


class Terminal:
    """Runs examples in a folder, in order. Scripts may define functions and export variables for
    later scripts. A program that runs forever is stopped once it has printed the expected
    output."""

    def __init__(
        self,
        folder: Path,
        environment: Mapping[str, str],
        port: int = 9092,
        launcher: Sequence[str] = (),
    ) -> None:
        """``launcher`` precedes every command, for example to run it in a network namespace."""
        self._launcher = launcher
        self._folder = folder
        self._port = port
        self._kafka_port = port + 1
        self._syslog_port = port + 2
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        kept = {name: value for name, value in os.environ.items() if "MILLSTREAM" not in name}
        self._environment = {**kept, "PATH": path, "PYTHONUNBUFFERED": "1", **environment}
        self._defined = ""
        self._background: list[subprocess.Popen[str]] = []

    def close(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Stop the background processes."""
        for process in self._background:
            process.send_signal(number)
        for process in self._background:
            process.wait(TIMEOUT_S)

    def start(self, example: Example) -> None:
        """Start a long-running command. Its output must begin as the manual shows."""
        command = example.code.strip().removesuffix("&")
        if command.startswith("millstream up"):
            command = f"{self._with_syslog_port(command)} --port {self._port}"
        elif command.startswith("millstream serve") and not self._launcher:
            # Another test's node may have the default admin port.
            command = command.replace("serve", "serve --admin-listen 127.0.0.1:0", 1)
        output = self._folder / f"background-{len(self._background)}"
        with output.open("w") as file:
            process = subprocess.Popen(
                [*self._launcher, "bash", "-c", f"exec {command}"],
                cwd=self._folder,
                env=self._environment,
                stdout=file,
                stderr=subprocess.STDOUT,
                text=True,
            )
        self._background.append(process)
        deadline_s = time.monotonic() + TIMEOUT_S
        while not self._has_begun(example, output):
            assert process.poll() is None, self._printed(output)
            assert time.monotonic() < deadline_s, self._printed(output)
            time.sleep(0.05)

    def _has_begun(self, example: Example, output: Path) -> bool:
        if example.output and example.output.endswith(_MORE):
            shown = comparable(example.output.removesuffix(_MORE))
            return comparable(self._printed(output)).startswith(shown)
        if example.output:
            return comparable(self._printed(output)) == comparable(example.output)
        # A command that is run too early reports that it is waiting, so wait as a person would.
        if example.code.startswith("millstream serve"):
            return '"event": "ready"' in self._printed(output)
        if example.code.startswith("millstream up"):
            return "Millstream is up at" in self._printed(output)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._port), timeout=1):
            return True
        return False

    def check(self, example: Example) -> str:
        """Run an example, which must succeed and print the output in the manual. Return its output,
        which is empty for a background command, and for a file, which is only saved."""
        if example.file:
            (self._folder / example.file).write_text(self._here(example.code))
            return ""
        if example.code.startswith("millstream up") or example.code.endswith("&\n"):
            self.start(example)
            return ""
        expected = example.output
        is_program = example.language == "python" or example.code.startswith("python ")
        endless = is_program and expected is not None and not _CRASH.search(expected)
        printed = self._until(example, lambda text: endless and _shows(str(expected), text))
        if expected is not None:
            assert _shows(expected, printed), f"{example}\n{printed}"
        return printed

    def _with_syslog_port(self, text: str) -> str:
        return re.sub(r"(--syslog-port|-P) 5514", rf"\1 {self._syslog_port}", text)

    def _here(self, text: str) -> str:
        text = self._with_syslog_port(text).replace(ADDRESS, f"127.0.0.1:{self._port}")
        text = text.replace("127.0.0.1:9093", f"127.0.0.1:{self._kafka_port}")
        return text.replace("localhost:9092", f"localhost:{self._port}")

    def _until(self, example: Example, enough: Callable[[str], bool]) -> str:
        code = self._here(example.code)
        output = self._folder / "output"
        if example.language == "python":
            command = [sys.executable, "-c", code]
        else:
            command = ["bash", "-c", f"set -o pipefail; {self._defined}\n{code}"]
        with output.open("w") as file:
            process = subprocess.Popen(
                [*self._launcher, *command],
                cwd=self._folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                text=True,
            )
        deadline_s = time.monotonic() + TIMEOUT_S
        ended_here = False
        while process.poll() is None:
            if enough(self._printed(output)):
                ended_here = True
                os.killpg(process.pid, signal.SIGINT)
                process.wait(TIMEOUT_S)
            elif time.monotonic() > deadline_s:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                raise AssertionError(f"{example}\nstill runs; it printed\n{self._printed(output)}")
            time.sleep(0.02)
        printed = self._printed(output)
        if ended_here:
            return str(example.output)
        # The expected output shows whether a command must fail.
        shown = str(example.output)
        may_fail = re.search("ERROR|^millstream: ", shown) or _CRASH.search(shown)
        assert process.returncode == 0 or may_fail, f"{example}\n{printed}"
        self._defined += "".join(f"{one}\n" for one in _DEFINITION.findall(code))
        return printed

    def _printed(self, output: Path) -> str:
        text = _PAUSE_WARNING.sub("", output.read_text(errors="replace"))
        text = text.replace(f":{self._kafka_port}", ":9093")
        text = text.replace(f":{self._syslog_port} over", ":5514 over")
        # Hints include the port if it is not the default port.
        return text.replace(f" -b 127.0.0.1:{self._port}", "").replace(f":{self._port}", ":9092")
