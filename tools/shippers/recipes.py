"""The combinations of a shipper, its configuration files and a source."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import yaml

from tests.repository import ROOT
from tools.shippers.sources import (
    AccessLog,
    DockerFile,
    LogFile,
    OtlpPort,
    PodFiles,
    Source,
    SyslogPort,
)

COLLECTOR, FLUENT_BIT, RSYSLOG, SYSLOG_NG = "otelcol-contrib", "fluent-bit", "rsyslogd", "syslog-ng"
_FILES = ROOT / "deploy" / "shippers"
_EXPORTER = _FILES / "otel-collector" / "millstream.yaml"
_GRPC_COMPRESSIONS = ("none", "gzip", "snappy", "zstd")
_HTTP_COMPRESSIONS = (*_GRPC_COMPRESSIONS, "zlib", "deflate", "x-snappy-framed", "lz4")

# Given an empty folder and a free port, returns the shipper's arguments and its source.
Prepare = Callable[[Path, int], tuple[list[str], Source]]


@dataclass(frozen=True)
class Recipe:
    program: str
    prepare: Prepare
    # The ordinary lines in each phase. The default exceeds Fluent Bit's default batch size.
    count: int = 1500
    # Whether the program exits after SIGTERM while the node is down. If not, it is killed.
    exits_in_outage: bool = True


def _collector_arguments(receiver: str, *changes: object) -> list[str]:
    # Without this change, every Collector would serve its own metrics on the same fixed port.
    no_metrics = {"service": {"telemetry": {"metrics": {"level": "none"}}}}
    inline = (f"yaml:{json.dumps(change)}" for change in (no_metrics, *changes))
    return [f"--config={one}" for one in (_EXPORTER, _EXPORTER.with_name(receiver), *inline)]


def _collector_files(
    source: Callable[[Path], Source], folder: Path, _port: int
) -> tuple[list[str], Source]:
    return _collector_arguments("files.yaml"), source(folder)


def _collector_syslog(_folder: Path, port: int) -> tuple[list[str], Source]:
    return _collector_arguments("syslog.yaml"), SyslogPort(port)


def _collector_spans(encoding: str, _folder: Path, port: int) -> tuple[list[str], Source]:
    change = {"exporters": {"otlp_http": {"encoding": encoding}}}
    return _collector_arguments("otlp.yaml", change), OtlpPort(port)


def _collector_http(
    encoding: str, compression: str, folder: Path, _port: int
) -> tuple[list[str], Source]:
    change = {"exporters": {"otlp_http": {"encoding": encoding, "compression": compression}}}
    return _collector_arguments("files.yaml", change), LogFile(folder)


def _collector_grpc(compression: str, folder: Path, _port: int) -> tuple[list[str], Source]:
    exporter = yaml.safe_load(_EXPORTER.read_text())["exporters"]["otlp_http"]
    change = {
        "exporters": {
            "otlp_grpc": {**exporter, "compression": compression, "tls": {"insecure": True}}
        },
        "service": {"pipelines": {"logs/files": {"exporters": ["otlp_grpc"]}}},
    }
    return _collector_arguments("files.yaml", change), LogFile(folder)


def _fluent_bit(
    name: str, source: Callable[[Path], Source], folder: Path, _port: int
) -> tuple[list[str], Source]:
    return ["--config", str(_FILES / "fluent-bit" / name)], source(folder)


def _rsyslog(folder: Path, port: int) -> tuple[list[str], Source]:
    """Write a main configuration, which takes the place of the system's /etc/rsyslog.conf."""
    main = folder / "rsyslog.conf"
    main.write_text(
        'module(load="imtcp")\n'
        f'input(type="imtcp" address="127.0.0.1" port="{port}")\n'
        f'include(file="{_FILES}/rsyslog/millstream.conf")\n'
    )
    return ["-n", "-iNONE", "-f", str(main)], SyslogPort(port)


def _syslog_ng(folder: Path, port: int) -> tuple[list[str], Source]:
    """Write a main configuration, and keep syslog-ng's own files out of the system's folders."""
    main = folder / "syslog-ng.conf"
    main.write_text(
        "@version: 3.38\n"
        "options { keep-hostname(yes); use-dns(no); };\n"
        f'@include "{_FILES}/syslog-ng/millstream.conf"\n'
        f'source s_tcp {{ network(ip("127.0.0.1") port({port}) flags(syslog-protocol)); }};\n'
        "log { source(s_tcp); destination(d_millstream); };\n"
    )
    files = [f"--{name}={folder / name}" for name in ("persist-file", "pidfile", "control")]
    return ["--foreground", "--stderr", "--no-caps", f"--cfgfile={main}", *files], SyslogPort(port)


RECIPES = {
    "fluent-bit-files": Recipe(FLUENT_BIT, partial(_fluent_bit, "files.yaml", LogFile)),
    "fluent-bit-pods": Recipe(FLUENT_BIT, partial(_fluent_bit, "pods.yaml", PodFiles)),
    "rsyslog": Recipe(RSYSLOG, _rsyslog),
    "syslog-ng": Recipe(SYSLOG_NG, _syslog_ng, exits_in_outage=False),
    "collector-files": Recipe(COLLECTOR, partial(_collector_files, LogFile)),
    "collector-pods": Recipe(COLLECTOR, partial(_collector_files, PodFiles)),
    "collector-docker": Recipe(COLLECTOR, partial(_collector_files, DockerFile), count=100),
    "collector-access-log": Recipe(COLLECTOR, partial(_collector_files, AccessLog), count=100),
    "collector-syslog": Recipe(COLLECTOR, _collector_syslog),
    "collector-spans-proto": Recipe(COLLECTOR, partial(_collector_spans, "proto"), count=100),
    "collector-spans-json": Recipe(COLLECTOR, partial(_collector_spans, "json"), count=100),
    **{
        f"collector-http-{encoding}-{compression}": Recipe(
            COLLECTOR, partial(_collector_http, encoding, compression), count=100
        )
        for encoding in ("proto", "json")
        for compression in _HTTP_COMPRESSIONS
    },
    **{
        f"collector-grpc-{compression}": Recipe(
            COLLECTOR, partial(_collector_grpc, compression), count=100
        )
        for compression in _GRPC_COMPRESSIONS
    },
}
