"""The places from which shippers read: log files, the files of containers, and ports."""

import json
import socket
import time
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Protocol

from tools.shippers.lines import Line, program_output, spans, syslog_messages

# The name of the service whose lines do not name one.
SERVICE = "billing"
# A container runtime splits longer lines.
_CRI_PART_CHARACTERS = 16_384
_CONNECT_TIMEOUT_S = 60.0


class Source(Protocol):
    @property
    def variables(self) -> dict[str, str]:
        """The environment variables that point a shipper at this source."""

    def write(self, tag: str, host: str, count: int) -> list[Line]:
        """Log about ``count`` lines, and return them."""

    def rotate(self) -> None:
        """Continue in a new file, if the source has files."""


class LogFile:
    _NAME = f"log/{SERVICE}.log"

    def __init__(self, folder: Path) -> None:
        self._path = folder / self._NAME
        self._path.parent.mkdir()
        self.variables = {"LOG_FILES": f"{self._path.parent}/*.log"}

    def write(self, tag: str, host: str, count: int) -> list[Line]:
        lines = program_output(tag, SERVICE, host, count)
        with self._path.open("a", encoding="utf-8") as file:
            file.writelines(self._encode(text) for line in lines for text in line.text.split("\n"))
        return lines

    def rotate(self) -> None:
        self._path.rename(f"{self._path}.1")

    def _encode(self, text: str) -> str:
        return f"{text}\n"


class AccessLog(LogFile):
    """A file whose folder names the service, as in nginx/access.log."""

    _NAME = f"{SERVICE}/access.log"


class DockerFile(LogFile):
    """Writes Docker's json-file format, with the container's name as its tag."""

    _NAME = f"container/{'3f9a' * 16}-json.log"

    def _encode(self, text: str) -> str:
        fields = {"log": f"{text}\n", "stream": "stderr", "attrs": {"tag": SERVICE}}
        return json.dumps({**fields, "time": f"{datetime.now(UTC):%FT%T.%f}000Z"}) + "\n"


class PodFiles:
    """Writes the CRI format, in a tree like /var/log/pods."""

    def __init__(self, folder: Path) -> None:
        pod = "prod_billing-7d9f-x2x4z_0f8fad5b-d9cb-469f-a165-70867728950e"
        self._path = folder / "pods" / pod / SERVICE / "0.log"
        self._path.parent.mkdir(parents=True)
        self.variables = {"LOG_FILES": f"{folder}/pods/*/*/*.log"}

    def write(self, tag: str, host: str, count: int) -> list[Line]:
        lines = program_output(tag, SERVICE, host, count)
        message = f"{tag} interrupts a traceback from the other stream"
        other = Line(message, {"message": message, "service": SERVICE, "host": host})
        now = datetime.now(UTC).replace(microsecond=456_000)
        with self._path.open("a", encoding="utf-8") as file:
            for text in (text for line in lines for text in line.text.split("\n")):
                for begin in range(0, len(text), _CRI_PART_CHARACTERS):
                    end = begin + _CRI_PART_CHARACTERS
                    flag = "P" if end < len(text) else "F"
                    file.write(f"{now:%FT%T.%f}000Z stdout {flag} {text[begin:end]}\n")
                if text.startswith("Traceback"):
                    file.write(f"{now:%FT%T.%f}000Z stderr F {other.text}\n")
        return [replace(line, fields={"time": now, **line.fields}) for line in (*lines, other)]

    def rotate(self) -> None:
        self._path.rename(f"{self._path}.20260102-120000")


class SyslogPort:
    def __init__(self, port: int) -> None:
        self._address = ("127.0.0.1", port)
        self.variables = {"SYSLOG_ADDRESS": f"127.0.0.1:{port}"}

    def write(self, tag: str, host: str, count: int) -> list[Line]:
        lines = syslog_messages(tag, SERVICE, host, count)
        with _connect(self._address) as connection:
            connection.sendall("".join(f"{line.text}\n" for line in lines).encode())
            # Syslog has no acknowledgements, but the shipper closes once it has read everything.
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
        return lines

    def rotate(self) -> None:
        pass


class OtlpPort:
    """Receives spans with OTLP over HTTP."""

    def __init__(self, port: int) -> None:
        self._address = ("127.0.0.1", port)
        self.variables = {"OTLP_ADDRESS": f"127.0.0.1:{port}"}

    def write(self, tag: str, host: str, count: int) -> list[Line]:
        lines = spans(tag, SERVICE, host, count)
        origin = {"service.name": SERVICE, "host.name": host}
        pairs = [{"key": key, "value": {"stringValue": value}} for key, value in origin.items()]
        scope = {"spans": [json.loads(line.text) for line in lines]}
        export = {"resourceSpans": [{"resource": {"attributes": pairs}, "scopeSpans": [scope]}]}
        with closing(HTTPConnection(*self._address)) as client:
            client.sock = _connect(self._address)
            headers = {"content-type": "application/json"}
            client.request("POST", "/v1/traces", json.dumps(export), headers)
            if (status := client.getresponse().status) != 200:
                raise OSError(f"the response has the status {status}")
        return lines

    def rotate(self) -> None:
        pass


def _connect(address: tuple[str, int]) -> socket.socket:
    deadline_s = time.monotonic() + _CONNECT_TIMEOUT_S
    while True:
        try:
            return socket.create_connection(address, _CONNECT_TIMEOUT_S)
        except ConnectionRefusedError:
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.1)
