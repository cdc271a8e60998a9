"""Records the picture of docs/logs/searching.md: runs searches of the sample logs on a terminal,
and saves their output as an SVG file."""

import io
import os
import pty
import shlex
import subprocess
import sys
import tempfile
import termios
from contextlib import suppress
from pathlib import Path

from rich.console import Console
from rich.terminal_theme import TerminalTheme
from rich.text import Text

from millstream_server.local_cluster import ReservedPorts

PICTURE = Path(__file__).resolve().parents[2] / "docs" / "images" / "search.svg"
SEARCHES = (
    "search @logs --since 30m 'level>=error' --count-by service --every 5m",
    "search @logs request_id=7f3a",
)
_COLUMNS = 110
_PROGRAM = (sys.executable, "-m", "millstream_server.cli")
_THEME = TerminalTheme(
    background=(22, 27, 34),
    foreground=(230, 237, 243),
    normal=[
        (13, 17, 23),
        (255, 123, 114),
        (63, 185, 80),
        (227, 179, 65),
        (88, 166, 255),
        (188, 140, 255),
        (57, 197, 207),
        (230, 237, 243),
    ],
)
# Unlike rich's own template, this one loads no fonts from the web.
_TEMPLATE = """\
<svg viewBox="0 0 {width} {height}" xmlns="http://www.w3.org/2000/svg">
<style>
text {{ font-family: ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace; font-size: {char_height}px }}
{styles}
</style>
<defs>{lines}</defs>
{chrome}
<g transform="translate({terminal_x}, {terminal_y})">{backgrounds}{matrix}</g>
</svg>
"""  # noqa: E501


def output_on_terminal(arguments: list[str]) -> str:
    """Run a command, and return what it writes to a terminal. Raises if the command fails."""
    reading, writing = pty.openpty()
    termios.tcsetwinsize(writing, (50, _COLUMNS))
    environment = {**os.environ, "TERM": "xterm-256color", "NO_COLOR": ""}
    data = b""
    with subprocess.Popen([*_PROGRAM, *arguments], stdout=writing, env=environment) as command:
        os.close(writing)
        with open(reading, "rb", buffering=0) as terminal, suppress(OSError):  # EIO at its exit
            while piece := terminal.read(65536):
                data += piece
    if command.returncode:
        raise subprocess.CalledProcessError(command.returncode, command.args)
    return data.decode().replace("\r\n", "\n")


def main() -> None:
    """Start a node with the sample logs, and write the picture."""
    console = Console(file=io.StringIO(), record=True, width=_COLUMNS, color_system="truecolor")
    with tempfile.TemporaryDirectory() as folder, ReservedPorts() as reserved:
        port = reserved.take()
        up = ["up", "--sample", "--data", folder, "--port", str(port), "--kafka-port", "0"]
        with subprocess.Popen([*_PROGRAM, *up], stdout=subprocess.PIPE) as node:
            try:
                if node.stdout is None or not node.stdout.readline():
                    sys.exit("the node did not start")
                for search in SEARCHES:
                    output = output_on_terminal([*shlex.split(search), "-b", f"127.0.0.1:{port}"])
                    prompt = "$" if search == SEARCHES[0] else "\n$"
                    console.print(Text(f"{prompt} millstream {search}", style="bold"))
                    console.print(Text.from_ansi(output.rstrip("\n")))
            finally:
                node.terminate()
    svg = console.export_svg(title="", theme=_THEME, code_format=_TEMPLATE, unique_id="t")
    PICTURE.write_text(svg, encoding="utf-8")


if __name__ == "__main__":
    main()
