"""Everything that differs between Linux and macOS. No other module of the server may use a call,
constant or path that only one of them has.

Each choice is made at import, from the names that Python offers. Tests can therefore run the code
for macOS on Linux, by removing those names.
"""

import ctypes
import errno
import fcntl
import math
import os
import resource
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import IO, Any

# Only macOS has this command.
_F_FULLFSYNC: int = getattr(fcntl, "F_FULLFSYNC", 0)
_IS_MACOS = bool(_F_FULLFSYNC)
_C_LIBRARY = ctypes.CDLL(None)


def _c_function(name: str, *argument_types: Any) -> Callable[..., int] | None:
    """Return a function of the C library that returns an int, or None if it does not exist."""
    function = getattr(_C_LIBRARY, name, None)
    if function is not None:
        function.argtypes = argument_types
    return function


# ---- the clock

#: A monotonic clock that continues while the machine sleeps. CLOCK_MONOTONIC does so on macOS, but
#: not on Linux. ``time.monotonic`` stops on both.
SESSION_CLOCK: int = time.CLOCK_MONOTONIC if _IS_MACOS else time.CLOCK_BOOTTIME


def read_boot_id() -> str:
    """Return a text that differs whenever ``SESSION_CLOCK`` may have started again."""
    with suppress(OSError):
        if not _IS_MACOS and (text := Path("/proc/sys/kernel/random/boot_id").read_text().strip()):
            return text
    return os.urandom(16).hex()


# ---- files

#: The most buffers that one ``pwritev`` accepts (IOV_MAX). Both systems have the same limit.
WRITE_BUFFERS_MAX = 1024
_FALLOC_FL_KEEP_SIZE = 1
_MACOS_PATH_BYTES_MAX = 1024
# File systems without F_FULLFSYNC, such as SMB and WebDAV, do not agree on the error.
_NOT_SUPPORTED = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})
_fallocate = _c_function("fallocate", ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)


def _full_sync(descriptor: int) -> None:
    """Sync on macOS, where fsync leaves the data in the drive's cache.

    Like SQLite, this falls back to fsync on a file system that lacks F_FULLFSYNC. Unlike SQLite, it
    raises all other errors, because a second sync can succeed although the data was lost.
    """
    try:
        fcntl.fcntl(descriptor, _F_FULLFSYNC)
    except OSError as error:
        if error.errno not in _NOT_SUPPORTED:
            raise
        os.fsync(descriptor)


#: Writes the data and the size of a file to the disk. Raises OSError.
sync_data: Callable[[int], None] = _full_sync if _IS_MACOS else os.fdatasync
#: Writes a file or a folder to the disk, with all of its metadata. Raises OSError.
sync_all: Callable[[int], None] = _full_sync if _IS_MACOS else os.fsync


def preallocate(descriptor: int, position: int, length: int) -> None:
    """Reserve disk blocks without changing the file's size. Does nothing on macOS, or on a file
    system that does not support it."""
    if _fallocate is not None:
        _fallocate(descriptor, _FALLOC_FL_KEEP_SIZE, position, length)


def drop_cached_pages(descriptor: int) -> None:
    """Drop a file's clean pages from the page cache. Does nothing on macOS."""
    if not _IS_MACOS:
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def path_of(descriptor: int) -> str:
    """Return the path of an open file. Raises OSError, which macOS also does for a pipe."""
    if command := getattr(fcntl, "F_GETPATH", 0):
        path = fcntl.fcntl(descriptor, command, bytes(_MACOS_PATH_BYTES_MAX))
        return os.fsdecode(path.partition(b"\0")[0])
    return os.readlink(f"/proc/self/fd/{descriptor}")


def grow_pipe(descriptor: int, size_bytes: int) -> None:
    """Enlarge a pipe's buffer, except on macOS. Raises OSError if the descriptor is not a pipe, or
    if the system's limits forbid the size."""
    if not _IS_MACOS and fcntl.fcntl(descriptor, fcntl.F_GETPIPE_SZ) < size_bytes:
        fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, size_bytes)


def open_anonymous_file() -> IO[bytes]:
    """Create a file without a name, which the path ``/dev/fd/N`` opens again. On Linux, it is kept
    in memory, and needs no writable folder."""
    if hasattr(os, "memfd_create"):
        return open(os.memfd_create("millstream"), "w+b")
    return tempfile.TemporaryFile()


def memory_folder() -> str | None:
    """Return a folder whose files are kept in memory, or None if there is none, as on macOS."""
    return "/dev/shm" if os.path.isdir("/dev/shm") else None


# ---- file descriptors

# The limit that macOS always accepts (OPEN_MAX). Its default is 256, with no hard limit.
_MACOS_DESCRIPTORS_MAX = 10_240


def descriptor_limit() -> int:
    """Return the number of descriptors that this process may open."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return _MACOS_DESCRIPTORS_MAX if soft == resource.RLIM_INFINITY else soft


def raise_descriptor_limit() -> int:
    """Raise the soft limit of this process as far as possible, and return it. Shells and service
    managers keep the soft limit low for programs that use ``select``."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (hard, _MACOS_DESCRIPTORS_MAX):
        if wanted != resource.RLIM_INFINITY and wanted > descriptor_limit():
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return descriptor_limit()


def disable_core_dumps() -> None:
    """Keep a fatal signal from writing a core file for this process."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def open_descriptors() -> int:
    """Return the number of open descriptors of this process, or 0 if the system does not report
    it."""
    try:
        return len(os.listdir("/dev/fd" if _IS_MACOS else "/proc/self/fd"))
    except FileNotFoundError:
        return 0


# ---- sockets

#: True if a server can listen on an address while an idle socket is bound to it. Linux allows that
#: if both sockets have SO_REUSEADDR. On macOS, the server's ``bind`` fails.
CAN_SHARE_BOUND_PORT = not _IS_MACOS
_KEEPALIVE_IDLE: int = getattr(socket, "TCP_KEEPALIVE" if _IS_MACOS else "TCP_KEEPIDLE")
_SO_MEMINFO = 55
# The position of SK_MEMINFO_DROPS in the value of that option.
_DROPS = slice(32, 36)


def set_socket_option(endpoint: socket.socket, level: int, option: int, value: int) -> None:
    """Set an option of a connection. If the peer has already reset the connection, macOS fails with
    EINVAL. That error is ignored, because the next read reports the reset."""
    try:
        endpoint.setsockopt(level, option, value)
    except OSError as error:
        if not _IS_MACOS or error.errno != errno.EINVAL:
            raise


def set_keepalive_times(endpoint: socket.socket, idle_s: int, interval_s: int, probes: int) -> None:
    """Set when TCP keepalive starts, how often it probes, and after how many probes it fails."""
    set_socket_option(endpoint, socket.IPPROTO_TCP, _KEEPALIVE_IDLE, idle_s)
    set_socket_option(endpoint, socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    set_socket_option(endpoint, socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)


def dropped_datagrams(endpoint: socket.socket) -> int:
    """Return the kernel's 32-bit count of the datagrams that it has dropped for a socket. Returns 0
    if the system does not report it, as on macOS."""
    if not _IS_MACOS:
        with suppress(OSError):
            counters = endpoint.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _DROPS.stop)
            return int.from_bytes(counters[_DROPS], sys.byteorder)
    return 0


# ---- memory

#: True if Prometheus's client library can measure this process, which it does through /proc.
HAS_PROC_FILES = not _IS_MACOS
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
_PROC_PIDTASKINFO = 4
# The size of ``struct proc_taskinfo``, which begins with the virtual and the resident size.
_TASK_INFO_WORDS = 12
_MADV_COLLAPSE = 25
_HUGE_PAGE_SETTINGS = Path("/sys/kernel/mm/transparent_hugepage")
# /proc/self/pagemap has a little-endian number of 64 bits for each page. Its highest byte has this
# value if the page is present, belongs to no file, and is not shared with another process.
_PAGEMAP_ENTRY_BYTES = 8
_OWN_PAGE_FLAGS = 0x81


def set_allocator_thresholds(mmap_bytes: int, trim_bytes: int) -> bool:
    """Set the thresholds of glibc's allocator. Returns False with any other C library."""
    mallopt = _c_function("mallopt", ctypes.c_int, ctypes.c_int)
    return mallopt is not None and bool(
        mallopt(_M_MMAP_THRESHOLD, mmap_bytes) and mallopt(_M_TRIM_THRESHOLD, trim_bytes)
    )


def use_one_allocator_arena() -> None:
    """Make new threads share glibc's main heap. Does nothing with any other C library."""
    if (mallopt := _c_function("mallopt", ctypes.c_int, ctypes.c_int)) is not None:
        mallopt(_M_ARENA_MAX, 1)


def trim_heap() -> None:
    """Return the free pages of glibc's heap to the kernel. Does nothing with another C library."""
    if (malloc_trim := _c_function("malloc_trim", ctypes.c_size_t)) is not None:
        malloc_trim(0)


def collapse_to_huge_pages(used_part_min: float) -> None:
    """Replace the small pages of this process's heaps with huge pages, wherever at least this part
    of a huge page is in use already. Blocks while the kernel copies them. Does nothing before Linux
    6.1, or if the operator has disabled transparent huge pages."""
    madvise = _c_function("madvise", ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    if _IS_MACOS or madvise is None:
        return
    with suppress(OSError):
        # The kernel itself does not apply this setting to a collapse.
        if "[never]" in (_HUGE_PAGE_SETTINGS / "enabled").read_text():
            return
        huge_bytes = int((_HUGE_PAGE_SETTINGS / "hpage_pmd_size").read_text())
        with open("/proc/self/pagemap", "rb", buffering=0) as pagemap:
            for address in _anonymous_blocks(huge_bytes):
                if _used_part(pagemap.fileno(), address, huge_bytes) >= used_part_min:
                    madvise(address, huge_bytes, _MADV_COLLAPSE)


def _anonymous_blocks(size_bytes: int) -> Iterator[int]:
    """Yield the addresses of the aligned blocks of writable memory that belongs to no file."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, _offset, _device, inode, *_name = line.split()
        if permissions == b"rw-p" and inode == b"0":
            begin, end = (int(address, 16) for address in addresses.split(b"-"))
            aligned = begin + -begin % size_bytes
            yield from range(aligned, end - size_bytes + 1, size_bytes)


def _used_part(pagemap: int, address: int, size_bytes: int) -> float:
    """Return the part of a block's pages that are resident, and belong only to this process."""
    page_bytes = resource.getpagesize()
    page_count = size_bytes // page_bytes
    position = address // page_bytes * _PAGEMAP_ENTRY_BYTES
    entries = os.pread(pagemap, page_count * _PAGEMAP_ENTRY_BYTES, position)
    highest_bytes = entries[_PAGEMAP_ENTRY_BYTES - 1 :: _PAGEMAP_ENTRY_BYTES]
    return highest_bytes.count(_OWN_PAGE_FLAGS) / page_count


def memory_sizes() -> tuple[int, int] | None:
    """Return the virtual and the resident size of this process on macOS, in bytes. Returns None if
    the system does not report them in this way."""
    arguments = (ctypes.c_int, ctypes.c_int, ctypes.c_uint64, ctypes.c_void_p, ctypes.c_int)
    pidinfo = _c_function("proc_pidinfo", *arguments)
    info = (ctypes.c_uint64 * _TASK_INFO_WORDS)()
    size = ctypes.sizeof(info)
    if pidinfo is None or pidinfo(os.getpid(), _PROC_PIDTASKINFO, 0, info, size) != size:
        return None
    return info[0], info[1]


def limit_memory_growth(size_bytes: int) -> None:
    """Make allocations fail once this process has reserved this many further bytes. macOS does not
    enforce such a limit."""
    if HAS_PROC_FILES:
        pages = int(Path("/proc/self/statm").read_text().split()[0])
        soft, hard = resource.getrlimit(resource.RLIMIT_AS)
        wanted = pages * resource.getpagesize() + size_bytes
        if soft == resource.RLIM_INFINITY or wanted < soft:
            resource.setrlimit(resource.RLIMIT_AS, (wanted, hard))


def prefer_as_oom_victim() -> None:
    """Ask Linux to kill this process first when memory runs out."""
    if not _IS_MACOS:
        with suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
            score.write("1000")


# ---- processors and memory

# Counters of memory.stat. See admin-guide/cgroup-v2 and cgroup-v1/memory in the kernel's manual.
_UNRECLAIMABLE_V2 = ("anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable")
_UNRECLAIMABLE_V1 = ("total_rss", "total_shmem")


def usable_processors() -> int:
    """Return the number of processors that this process can keep busy. On Linux, its affinity and
    the CPU limit of its container or service count. A fraction is rounded up."""
    if _IS_MACOS:
        return os.cpu_count() or 1
    return math.ceil(min(len(os.sched_getaffinity(0)), cpu_limit(Path("/proc/self"))))


def cpu_limit(process_folder: Path) -> float:
    """Return the lowest CPU quota of a process's cgroup and of its ancestors, in processors.
    Returns infinity if there is none, or if the system does not show it."""
    try:
        return min(map(_cpu_quota, _cgroups(process_folder, "cpu")), default=math.inf)
    except OSError, ValueError:
        return math.inf


def usable_memory_bytes() -> int:
    """Return the machine's memory, or the lower limit of this process's container or service."""
    return int(min(_physical_memory_bytes(), memory_limit(Path("/proc/self"))))


def _physical_memory_bytes() -> int:
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def memory_limit(process_folder: Path) -> float:
    """Like ``cpu_limit``, for the bytes of memory."""
    try:
        return min(map(memory_quota, _cgroups(process_folder, "memory")), default=math.inf)
    except OSError, ValueError:
        return math.inf


def memory_cgroups(process_folder: Path = Path("/proc/self")) -> list[Path]:
    """Return the cgroups whose limits a process can reach before the machine's memory runs out."""
    try:
        found = _cgroups(process_folder, "memory")
        return [cgroup for cgroup in found if memory_quota(cgroup) < _physical_memory_bytes()]
    except OSError, ValueError:
        return []


def unreclaimable_bytes(cgroup: Path) -> int:
    """Return a cgroup's memory without the caches that the kernel drops at the limit. Raises
    OSError."""
    counters = map(str.split, (cgroup / "memory.stat").read_text().splitlines())
    is_v2 = (cgroup / "memory.max").exists()
    names = _UNRECLAIMABLE_V2 if is_v2 else _UNRECLAIMABLE_V1
    return sum(int(value) for name, value in counters if name in names)


def wait_without_reaping(pid: int) -> None:
    """Wait until a child has exited, and leave its exit code to be collected. This needs Linux."""
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


def anonymous_bytes(pid: int) -> int:
    """Return the resident memory of a process that belongs to no file. Raises OSError."""
    _size, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
    return (resident - shared) * resource.getpagesize()


def _cgroups(process_folder: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the cgroups in which a controller can limit a process. See cgroups(7)
    and proc_pid_mountinfo(5) for the two files."""
    paths_by_file_system = {}
    for line in os.fsdecode((process_folder / "cgroup").read_bytes()).splitlines():
        _hierarchy, controllers, path = line.split(":", 2)
        if not controllers:
            paths_by_file_system["cgroup2"] = Path(path)
        elif controller in controllers.split(","):
            paths_by_file_system["cgroup"] = Path(path)
    for line in os.fsdecode((process_folder / "mountinfo").read_bytes()).splitlines():
        mount, _, source = line.partition(" - ")
        root, mount_point = map(_mount_path, mount.split()[3:5])
        own = paths_by_file_system.get(source.partition(" ")[0])
        # A container may mount only its own part of the hierarchy.
        if own is not None and own.is_relative_to(root):
            relative = own.relative_to(root)
            yield from (mount_point / cgroup for cgroup in (relative, *relative.parents))


def _mount_path(field: str) -> Path:
    """Decode the octal escapes of spaces and of the backslashes in systemd's names."""
    return Path(field.replace(r"\040", " ").replace(r"\134", "\\"))


def _cpu_quota(cgroup: Path) -> float:
    if (cgroup / "cpu.max").exists():  # cgroup v2
        quota_us, period_us = (cgroup / "cpu.max").read_text().split()
    elif (cgroup / "cpu.cfs_quota_us").exists():  # cgroup v1
        quota_us = (cgroup / "cpu.cfs_quota_us").read_text().strip()
        period_us = (cgroup / "cpu.cfs_period_us").read_text()
    else:
        return math.inf
    return math.inf if quota_us in ("max", "-1") else int(quota_us) / int(period_us)


def memory_quota(cgroup: Path) -> float:
    """Return the memory limit of one cgroup in bytes, or infinity. Raises OSError."""
    for name in ("memory.max", "memory.limit_in_bytes"):  # cgroup v2 and v1
        if (cgroup / name).exists():
            quota = (cgroup / name).read_text().strip()
            return math.inf if quota == "max" else int(quota)
    return math.inf


# ---- child processes

#: True if a child may keep running after a fork. The system libraries of macOS do not support that.
CAN_FORK = not _IS_MACOS
# The positions of arg_start and arg_end in /proc/self/stat, after the name. See proc_pid_stat(5).
_ARGUMENT_BOUNDS = slice(45, 47)


def message_socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return connected sockets that keep messages apart. Raises OSError, as macOS always does."""
    return socket.socketpair(type=socket.SOCK_SEQPACKET)


def has_one_thread() -> bool:
    """True if Linux shows that this process has no further threads, not even those of libraries."""
    try:
        return len(os.listdir("/proc/self/task")) == 1
    except OSError:
        return False


def command_name() -> str:
    """Return the kernel's short name for this process, or an empty string without /proc."""
    with suppress(OSError):
        return Path("/proc/self/comm").read_text(errors="replace").removesuffix("\n")
    return ""


def show_command(command: list[str]) -> None:
    """Replace the command line that ``ps`` shows on Linux, as PostgreSQL's processes do. It is
    truncated to the length of the original, of which Python has its own copy."""
    with suppress(OSError, ValueError):
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[_ARGUMENT_BOUNDS])
        if 0 < start < end:
            text = b"\0".join(map(os.fsencode, command))[: end - start - 1]
            ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)


# Each of these programs arranges to be killed when its parent exits, and then becomes the command
# in ``argv[2:]``, with the same process id. Doing that between fork and exec would run Python in a
# forked child of a process with threads, which is not safe.

# argv[1] is the parent's process id.
_BECOME_ON_LINUX = """
import ctypes, os, signal, sys
ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG
if os.getppid() != int(sys.argv[1]):  # the parent died before the request
    sys.exit(1)
os.execv(sys.argv[2], sys.argv[2:])
"""
# macOS has no such request, so a watcher process waits on two pipes. The parent holds the other end
# of argv[1], and the command holds that of the second pipe. The watcher survives the SIGTERM that
# its process group gets, because the parent can die while the command is still stopping.
_BECOME_ON_MACOS = """
import os, select, signal, sys
parent = int(sys.argv[1])
command, held = os.pipe()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
if os.fork() == 0:
    os.close(held)
    pipes = select.poll()
    pipes.register(parent, select.POLLIN)
    pipes.register(command, select.POLLIN)
    if parent in dict(pipes.poll()):
        os.killpg(os.getpgrp(), signal.SIGKILL)
    os._exit(0)
signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
os.close(parent)
os.set_inheritable(held, True)
os.execv(sys.argv[2], sys.argv[2:])
"""


@cache
def _lifeline() -> int:
    """Return the reading end of a pipe whose writing end stays open until this process exits."""
    return os.pipe()[0]


def exiting_with_parent(command: list[str]) -> tuple[list[str], list[int]]:
    """Wrap a command so that it is killed when this process exits. Returns the new command, and the
    descriptors that it must inherit.

    Start it in a new session, and from a thread that lives as long as the command should. Linux
    sends the signal when the *thread* that started the command exits.
    """
    python = [sys.executable, "-I", "-S", "-c"]
    if _IS_MACOS:
        lifeline = _lifeline()
        return [*python, _BECOME_ON_MACOS, str(lifeline), *command], [lifeline]
    return [*python, _BECOME_ON_LINUX, str(os.getpid()), *command], []


def signal_group(group: int, number: signal.Signals) -> None:
    """Send a signal to a process group, unless all of its processes have exited."""
    try:
        os.killpg(group, number)
    except ProcessLookupError:
        pass
    except PermissionError:
        # macOS reports this for a group whose processes have exited, but were not yet waited for.
        if not _IS_MACOS:
            raise


def schedule_as_batch(pid: int) -> None:
    """Keep a process or thread from interrupting others when it wakes up. Does nothing on macOS.
    Raises OSError."""
    if not _IS_MACOS:
        os.sched_setscheduler(pid, os.SCHED_BATCH, os.sched_param(0))


def limit_own_process(*, file_bytes: int, cpu_seconds: int) -> None:
    """Let the system stop this process, without a core dump, when it writes a larger file
    (SIGXFSZ) or uses more CPU time (SIGXCPU)."""
    # Python ignores this signal.
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    for kind, limit in (
        (resource.RLIMIT_CORE, 0),
        (resource.RLIMIT_FSIZE, file_bytes),
        (resource.RLIMIT_CPU, cpu_seconds),
    ):
        hard = resource.getrlimit(kind)[1]
        soft = limit if hard == resource.RLIM_INFINITY else min(limit, hard)
        resource.setrlimit(kind, (soft, hard))
