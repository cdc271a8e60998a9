"""Removes from this Python process what macOS lacks, and imitates what macOS does differently.

Python imports this file at startup if its folder is on PYTHONPATH. Syncs are appended to the file
``$FAKE_MACOS_RECORD``. If ``$FAKE_MACOS_SYNC_ERROR`` names an errno, F_FULLFSYNC fails with it.
"""

import ctypes
import errno
import fcntl
import os
import re
import resource
import select
import selectors
import signal
import socket
import sys
import time
import weakref

_LINUX_ONLY = {
    os: r"fdatasync|posix_f.*|POSIX_FADV_.*|sched_(?!yield|get_priority).*|SCHED_(BATCH|IDLE)|pipe2"
    r"|pidfd_open|eventfd.*|memfd_create|copy_file_range|splice|getrandom|.*xattr|waitid|RWF_.*"
    r"|[gs]etres[ug]id|O_(DIRECT|TMPFILE|PATH|NOATIME)",
    fcntl: r"F_[GS]ETPIPE_SZ|F_OFD_.*|F_.*SEALS?.*",
    time: r"CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid",
    select: r"epoll|EPOLL.*|POLLRDHUP",
    signal: r"pidfd_send_signal|sigwaitinfo|sigtimedwait",
    resource: r"prlimit|RUSAGE_THREAD",
    socket: r"TCP_(KEEPIDLE|USER_TIMEOUT|INFO|CORK|QUICKACK|CONGESTION|DEFER_ACCEPT)|MSG_MORE"
    r"|SO_(PEERCRED|PASSCRED|BINDTODEVICE|MARK)|SOCK_(CLOEXEC|NONBLOCK)",
}
_LINUX_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")
_F_GETPATH, _F_FULLFSYNC = 50, 51
_OPEN_MAX = 10_240
_fcntl, _fsync, _readlink, _stat = fcntl.fcntl, os.fsync, os.readlink, os.stat


def _record(kind, detail):
    with open(os.environ["FAKE_MACOS_RECORD"], "a") as record:
        record.write(f"{kind} {' '.join(detail.splitlines())}\n")


def _error(number):
    return OSError(number, os.strerror(number))


def _remove_names():
    fcntl.F_GETPATH, fcntl.F_FULLFSYNC = _F_GETPATH, _F_FULLFSYNC
    socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
    selectors.DefaultSelector = selectors.PollSelector
    os.process_cpu_count = os.cpu_count
    for module, pattern in _LINUX_ONLY.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)


def _hide_folders():
    def check(path):
        is_name = isinstance(path, str | os.PathLike)
        if is_name and f"{os.fspath(path)}/".startswith(_LINUX_FOLDERS):
            raise _error(errno.ENOENT)
        return path

    def audit(event, arguments):
        if event in ("open", "os.listdir", "os.scandir"):
            check(arguments[0])

    sys.addaudithook(audit)
    os.readlink = lambda path, **options: _readlink(check(path), **options)
    os.stat = lambda path, **options: _stat(check(path), **options)


def _record_syncs():
    def path_of(descriptor):
        return _readlink(f"/proc/self/fd/{descriptor}")

    def control(descriptor, command, argument=0):
        if command == _F_GETPATH:
            if not path_of(descriptor).startswith("/"):
                raise _error(errno.EBADF)
            return os.fsencode(path_of(descriptor)).ljust(len(argument), b"\0")
        if command != _F_FULLFSYNC:
            return _fcntl(descriptor, command, argument)
        if name := os.environ.get("FAKE_MACOS_SYNC_ERROR"):
            raise _error(getattr(errno, name))
        _fsync(descriptor)
        _record("F_FULLFSYNC", path_of(descriptor))
        return 0

    def fsync(descriptor):
        _fsync(descriptor)
        _record("fsync", path_of(descriptor))

    fcntl.fcntl, os.fsync = control, fsync


def _replace_c_library():
    integer, find = ctypes.c_int, ctypes.CDLL.__getitem__

    @ctypes.CFUNCTYPE(integer, integer, integer, ctypes.c_uint64, ctypes.c_void_p, integer)
    def proc_pidinfo(pid, flavor, argument, address, size):
        if (pid, flavor, size) != (os.getpid(), 4, 96):
            return 0
        (ctypes.c_uint64 * 2).from_address(address)[:] = (400_000_000, 50_000_000)
        return size

    def function(library, name):
        if name in ("fallocate", "mallopt", "malloc_trim", "prctl"):
            raise AttributeError(name)
        return proc_pidinfo if name == "proc_pidinfo" else find(library, name)

    ctypes.CDLL.__getitem__ = function


def _limit_descriptors():
    """The soft limit is 256 at first. The hard limit is infinite, but the soft one cannot be."""
    get, change = resource.getrlimit, resource.setrlimit
    _, real_hard = get(resource.RLIMIT_NOFILE)
    limits = {resource.RLIMIT_NOFILE: (256, resource.RLIM_INFINITY)}

    def setrlimit(kind, wanted):
        if kind in limits:
            if not 0 <= wanted[0] <= _OPEN_MAX:
                raise ValueError("current limit exceeds maximum limit")
            limits[kind], wanted = wanted, (min(wanted[0], real_hard), real_hard)
        change(kind, wanted)

    setrlimit(resource.RLIMIT_NOFILE, limits[resource.RLIMIT_NOFILE])
    resource.getrlimit = lambda kind: limits.get(kind) or get(kind)
    resource.setrlimit = setrlimit


def _bind_exclusively():
    """SO_REUSEADDR does not let two sockets bind the same address. Linux enforces that only once a
    socket listens. Until then, the socket owns an abstract name that other processes see too."""
    bind, close = socket.socket.bind, socket.socket.close
    claims = weakref.WeakKeyDictionary()

    def bind_alone(endpoint, address):
        if endpoint.family != socket.AF_UNIX and address[1]:
            claim = claims[endpoint] = socket.socket(socket.AF_UNIX)
            bind(claim, f"\0fake-macos {address[0]} {address[1]}")
        bind(endpoint, address)

    def releasing(method):
        def call(endpoint, *arguments):
            method(endpoint, *arguments)
            if claim := claims.pop(endpoint, None):
                close(claim)

        return call

    socket.socket.bind = bind_alone
    socket.socket.listen, socket.socket.close = releasing(socket.socket.listen), releasing(close)


def _keep_listeners_from_shutting_down():
    shutdown = socket.socket.shutdown

    def shutdown_connection(endpoint, how):
        if endpoint.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            raise _error(errno.ENOTCONN)
        shutdown(endpoint, how)

    socket.socket.shutdown = shutdown_connection


_record("start", " ".join(sys.orig_argv))
_remove_names()
_hide_folders()
_record_syncs()
_replace_c_library()
_limit_descriptors()
_bind_exclusively()
_keep_listeners_from_shutting_down()
