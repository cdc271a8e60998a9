"""Runs nginx, PostgreSQL and Redis in a folder, with Debian's log formats and rotation."""

import os
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import ReservedPorts
from tests.waiting import LIMIT_S, wait_until

_PROGRAMS = ("nginx", "initdb", "postgres", "psql", "redis-server", "redis-cli", "logrotate")
_NGINX = """
daemon off;
pid {folder}/nginx.pid;
error_log {logs}/nginx/error.log;
events {{}}
http {{
  {temporary_paths}
  access_log {logs}/nginx/access.log;
  server {{
    listen 127.0.0.1:{port};
    location / {{ return 200; }}
    location /missing {{ return 404; }}
    location /busy {{ return 503; }}
    location /checkout {{ proxy_pass http://127.0.0.1:{closed_port}; }}
  }}
}}
"""
_LOGROTATE = """
rotate 10
compress
delaycompress
notifempty
{logs}/nginx/*.log {{
  create
  sharedscripts
  postrotate
    kill -USR1 {nginx_pid}
  endscript
}}
{logs}/postgresql/*.log {{
  copytruncate
}}
{logs}/redis/*.log {{
  missingok
}}
"""


def missing_programs() -> list[str]:
    return [name for name in _PROGRAMS if not shutil.which(name, path=_search_path())]


def _search_path() -> str:
    postgresql = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")))
    return os.pathsep.join([*postgresql, os.environ["PATH"], "/usr/sbin"])


class Servers:
    """The three servers, which ``stack`` stops."""

    def __init__(self, folder: Path, zone: str, stack: ExitStack) -> None:
        self.logs = folder / "var" / "log"
        self._folder = folder
        self._stack = stack
        self._options: dict[str, Any] = {"cwd": folder, "env": {"PATH": _search_path(), "TZ": zone}}
        for name in ("nginx", "postgresql", "redis"):
            (self.logs / name).mkdir(parents=True)
        postgresql_log = self.logs / "postgresql" / "postgresql-15-main.log"
        postgresql_log.touch()
        if os.geteuid() == 0:  # PostgreSQL does not run as root.
            self._options |= {"user": "nobody", "group": "nogroup", "extra_groups": []}
            for path in (folder, *folder.rglob("*")):
                shutil.chown(path, "nobody", "nogroup")
        ports = stack.enter_context(closing(ReservedPorts()))
        self._http, self._sql, self._redis, closed_port = ports.take_all([0] * 4)
        nginx_pid = self._start_nginx(closed_port)
        (folder / "logrotate.conf").write_text(
            _LOGROTATE.format(logs=self.logs, nginx_pid=nginx_pid)
        )
        self._start_redis()
        self._start_postgresql(postgresql_log)

    def get(self, target: str) -> int:
        """Send a request to nginx, and return its status."""
        with closing(HTTPConnection("127.0.0.1", self._http, LIMIT_S)) as connection:
            connection.request("GET", target)
            return connection.getresponse().status

    def sql(self, statement: str, database: str = "postgres") -> None:
        """Run a statement, which may fail."""
        address = f"postgresql://shop@127.0.0.1:{self._sql}/{database}"
        self._run("psql", "-X", address, "-c", statement, check=False)

    def save_redis(self, *, fails: bool) -> None:
        """Let Redis save its data."""
        (self._folder / "redis").chmod(0o500 if fails else 0o700)
        self._run("redis-cli", "-h", "127.0.0.1", "-p", str(self._redis), "save")

    def rotate(self) -> None:
        """Rename the logs of nginx and Redis, and copy and truncate that of PostgreSQL."""
        self._run("logrotate", "--force", "--state", "logrotate.state", "logrotate.conf")

    def _start_nginx(self, closed_port: int) -> int:
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        config = self._folder / "nginx.conf"
        config.write_text(
            _NGINX.format(
                folder=self._folder,
                logs=self.logs,
                port=self._http,
                closed_port=closed_port,
                temporary_paths=" ".join(f"{kind}_temp_path {kind};" for kind in kinds),
            )
        )
        pid = self._start(["nginx", "-e", "stderr", "-p", str(self._folder), "-c", str(config)])
        wait_until(lambda: _is_listening(self._http), "nginx starts")
        return pid

    def _start_redis(self) -> None:
        self._run("mkdir", "redis")
        address = ["--bind", "127.0.0.1", "--port", str(self._redis)]
        files = ["--dir", "redis", "--logfile", f"{self.logs}/redis/redis-server.log"]
        self._start(["redis-server", *address, *files, "--save", ""])
        wait_until(lambda: _is_listening(self._redis), "Redis starts")

    def _start_postgresql(self, log: Path) -> None:
        self._run("initdb", "--no-sync", "--auth=trust", "--username=shop", "postgresql")
        address = ["-h", "127.0.0.1", "-p", str(self._sql), "-k", ""]
        prefix = "--log_line_prefix=%m [%p] %q%u@%d "
        with log.open("ab") as output:
            self._start(["postgres", "-D", "postgresql", "-F", *address, prefix], output)
        # A connection during the start would log an error.
        wait_until(lambda: "ready to accept" in log.read_text(), log.read_text)

    def _start(self, command: list[str], output: Any = sys.stderr) -> int:
        process = subprocess.Popen(command, stdout=output, stderr=output, **self._options)
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process.pid

    def _run(self, *command: str, check: bool = True) -> None:
        errors = None if check else subprocess.DEVNULL
        subprocess.run(
            command,
            stdout=subprocess.DEVNULL,
            stderr=errors,
            check=check,
            timeout=LIMIT_S,
            **self._options,
        )


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
