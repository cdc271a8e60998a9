"""The platform module is the only user of Linux's own calls, and has substitutes for macOS."""

import ctypes
import mmap
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from millstream_server.runtime.system import platform
from millstream_server.runtime.system.platform import SESSION_CLOCK
from tests.fakes.macos import FakeMac

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[4]
PRODUCT = ("services/millstream_server", "metadata_raft", "protos/python", "client_sdk/python")
ALLOWED = {
    "services/millstream_server/runtime/system/platform.py",
    # It uses Prometheus's collector only where the platform module says that it works.
    "services/millstream_server/runtime/monitoring/process_metrics.py",
    # The SDK cannot import the server. This module does nothing without glibc.
    "client_sdk/python/millstream/_client/malloc.py",
    # It computes the hash in Python if the library does not export it.
    "client_sdk/python/millstream/record/key_hashes.py",
    # It calls only the C API of Python, which every system has.
    "client_sdk/python/millstream/_client/sigterm.py",
    # It uses only the socket options that the system has.
    "client_sdk/python/millstream/transport/dead_hosts.py",
}
# Calls, constants and paths that only one system has, or that behave differently on the other.
NOT_PORTABLE = re.compile(
    r"""(?x)
    \bos\.(fdatasync|fsync|posix_f|sched_|pidfd_|pipe2|eventfd|memfd_|preadv|splice|sendfile|killpg
        |cpu_count|process_cpu_count
        |copy_file_range|getrandom|waitid|\w+xattr|[gs]etres[ug]id|RWF_|O_(DIRECT|TMPFILE|PATH)\b)
    |\bfrom\ (os|fcntl|socket|select|resource|errno)\ import\ (?!PathLike$)
    |\b(import|from)\ (ctypes|resource)\b|\bProcessCollector\(|\bsys\.platform\ ==\ "(linux|darwin)
    |\btime\.(CLOCK_|pthread_)|\bfcntl\.F_|\bselect\.(epoll|kqueue|POLLRDHUP)|\bmmap\.(MADV|MAP)_
    |\bsignal\.(pidfd_|sigwaitinfo|sigtimedwait|SIGRT|SIGPWR)
    |\bsocket\.(TCP_(?!NODELAY|NOTSENT_LOWAT)|SO_(?!REUSEADDR|KEEPALIVE|LINGER|ERROR|RCVBUF|SNDBUF)
        |MSG_MORE|SOCK_(CLOEXEC|NONBLOCK|SEQPACKET))
    |\berrno\.(EUCLEAN|EREMOTEIO|ENOMEDIUM|EBADFD|ENONET|ECOMM|ENOKEY|ERESTART|ENOTUNIQ)\b
    |["']/(proc|sys|dev/shm)\b|libc\.so|["']127\.(?!0\.0\.[01]\b)\d
    """
)
PRELUDE = "import os, sys\nfrom millstream_server.runtime.system import platform\n"
SYNC = "platform.sync_data(os.open(sys.argv[1], os.O_RDONLY))"
# Starts a child that prints its process id, and "stopping" instead of exiting on SIGTERM.
PARENT = """
import signal, time
from millstream_server.local_cluster.process import spawn
CHILD = '''
import os, signal, time
signal.signal(signal.SIGTERM, lambda *_: print("stopping", flush=True))
print(os.getpid(), flush=True)
time.sleep(900)
'''
child = spawn([sys.executable, "-c", CHILD], dict(os.environ), sys.stdout.buffer, False)
os.close(1)
for name in sys.stdin:
    platform.signal_group(child.pid, signal.Signals[name.strip()])
"""


@pytest.fixture
def mac(tmp_path):
    return FakeMac(tmp_path)


def run_on(mac, code, *arguments, **variables):
    command = [sys.executable, "-c", PRELUDE + code, *map(str, arguments)]
    environment = {**mac.environment, **variables}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def printed_on(mac, code, *arguments):
    done = run_on(mac, code, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def children_of(pid):
    found = []
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(OSError):
            if f"\nPPid:\t{pid}\n" in status.read_text():
                found.append(int(status.parent.name))
    return found


def test_no_other_module_uses_what_only_one_system_has():
    found = [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()}"
        for folder in PRODUCT
        for path in (ROOT / folder).rglob("*.py")
        if str(path.relative_to(ROOT)) not in ALLOWED
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if NOT_PORTABLE.search(line)
    ]
    assert not found, "use or extend runtime/system/platform.py"


@pytest.mark.parametrize(
    "line",
    [
        "os.fdatasync(descriptor)",
        "os.fsync(descriptor)",
        "from os import posix_fadvise",
        "import ctypes",
        'open("/proc/self/stat")',
        "time.CLOCK_BOOTTIME",
        "socket.TCP_USER_TIMEOUT",
        'host = "127.0.0.2"',
    ],
)
def test_the_guard_recognizes_what_is_not_portable(line):
    assert NOT_PORTABLE.search(line)


def test_no_two_tracked_paths_differ_only_in_case():
    names = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    paths = {str(one) for name in names for one in (Path(name), *Path(name).parents)}
    assert len({path.casefold() for path in paths}) == len(paths)


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("os.fdatasync", "AttributeError"),
        ("import ctypes; ctypes.CDLL(None).prctl", "AttributeError"),
        ("open('/proc/self/stat')", "FileNotFoundError"),
    ],
)
def test_the_fake_mac_lacks_what_only_linux_has(mac, code, error):
    assert error in run_on(mac, code).stderr


@pytest.mark.parametrize("error", ["ENOTSUP", "ENOTTY", "EINVAL"])
def test_a_file_system_without_full_syncs_gets_fsync(mac, tmp_path, error):
    assert run_on(mac, SYNC, tmp_path, FAKE_MACOS_SYNC_ERROR=error).returncode == 0
    assert mac.weakly_synced() == {tmp_path}


@pytest.mark.parametrize("error", ["EIO", "ENOSPC"])
def test_a_failed_full_sync_is_raised_and_not_retried(mac, tmp_path, error):
    assert "OSError" in run_on(mac, SYNC, tmp_path, FAKE_MACOS_SYNC_ERROR=error).stderr
    assert not mac.weakly_synced()


def test_each_system_uses_its_clock_that_counts_sleep(mac):
    assert SESSION_CLOCK == time.CLOCK_BOOTTIME
    assert printed_on(mac, "print(platform.SESSION_CLOCK)") == str(time.CLOCK_MONOTONIC)


def test_the_descriptor_limit_rises_without_a_hard_limit(mac):
    code = "print(platform.descriptor_limit(), platform.raise_descriptor_limit())"
    assert printed_on(mac, code) == "256 10240"


def test_the_path_of_a_descriptor_is_found_without_proc(mac, tmp_path):
    code = "print(platform.path_of(os.open(sys.argv[1], os.O_RDONLY)))"
    assert printed_on(mac, code, tmp_path) == str(tmp_path)


def test_macos_keeps_its_small_pages(mac):
    assert printed_on(mac, "print(platform.collapse_to_huge_pages(0.75))") == "None"


@pytest.mark.parametrize(
    ("setting", "moves"), [("always [madvise] never", True), ("always madvise [never]", False)]
)
def test_only_full_blocks_become_huge_pages_and_only_if_these_are_enabled(
    setting, moves, tmp_path, monkeypatch
):
    huge_bytes = 2 * 1024 * 1024
    (tmp_path / "enabled").write_text(setting)
    (tmp_path / "hpage_pmd_size").write_text(f"{huge_bytes}\n")
    collapsed = []

    def madvise(address, size_bytes, advice):
        collapsed.append(address)

    monkeypatch.setattr(platform, "_HUGE_PAGE_SETTINGS", tmp_path)
    monkeypatch.setattr(platform, "_c_function", lambda *_: madvise)
    with mmap.mmap(-1, 4 * huge_bytes, mmap.MAP_PRIVATE) as memory:
        memory.madvise(mmap.MADV_NOHUGEPAGE)
        address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
        full_at = -address % huge_bytes
        memory.seek(full_at)
        memory.write(b"x" * (huge_bytes + huge_bytes // 2))
        platform.collapse_to_huge_pages(0.75)
    own = [block - address for block in collapsed if 0 <= block - address < 4 * huge_bytes]
    assert own == ([full_at] if moves else [])


def test_a_server_can_bind_a_reserved_port_and_is_then_noticed(mac):
    code = """
import socket
from millstream_server.runtime.network.ports import PortsTakenError, ReservedPorts
ports = [ReservedPorts().take() for _ in range(50)]
print(len(set(ports)), max(ports) < 32768)
with ReservedPorts() as reserved, socket.create_server(("127.0.0.1", port := reserved.take())):
    try:
        ReservedPorts().take(port)
    except PortsTakenError:
        print("taken")
"""
    assert printed_on(mac, code).split() == ["50", "True", "taken"]


def test_an_option_that_a_reset_connection_rejects_is_skipped(mac):
    code = """
import errno
class Failing:
    def setsockopt(self, *option):
        raise OSError(getattr(errno, sys.argv[1]), sys.argv[1])
platform.set_keepalive_times(Failing(), 30, 10, 3)
"""
    assert run_on(mac, code, "EINVAL").returncode == 0
    assert "OSError" in run_on(mac, code, "EBADF").stderr


@pytest.fixture
def parent(mac):
    """A process whose stdout is held only by its child and the child's watcher."""
    command = [sys.executable, "-c", PRELUDE + PARENT]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=mac.environment, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def test_a_child_is_killed_with_its_parent_even_while_it_is_stopping(parent):
    assert int(parent.stdout.readline())
    parent.stdin.write(b"SIGTERM\n")
    assert parent.stdout.readline() == b"stopping\n"
    parent.kill()
    assert parent.stdout.read() == b""


def test_the_watcher_exits_with_the_child(parent):
    child = int(parent.stdout.readline())
    assert children_of(child), "there is no watcher"
    os.kill(child, signal.SIGKILL)
    assert parent.stdout.read() == b""
    assert parent.poll() is None
