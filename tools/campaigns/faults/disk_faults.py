"""Disk faults: full, read-only, failing, slow or new disks, corrupt files, and power loss (F8-F11,
F13, F16, F26, F27)."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

from tools.campaigns.faults.fault import Fault, NotPossibleNow
from tools.campaigns.faults.process_faults import OpenFiles, interrupt_copy
from tools.campaigns.faults.sealed_files import (
    SUFFIXES,
    endangers_records,
    flip_bit,
    led_files,
    sealed_files,
)
from tools.campaigns.faults.world import REPLICAS, World


class FullDisk(Fault):
    """F8: ENOSPC on a broker's disk."""

    def begin(self) -> tuple[str, float]:
        """Fill the disk for 3 to 15 s, leaving less space than a segment or an index needs."""
        self._name = self.choose("broker")
        self.hold(self._name)
        left = self.random.choice((0, 4096, 16_384, 65_536))
        self.world.disks[self._name].fill(left)
        return f"disk of {self._name} filled, {left} bytes left", self.random.uniform(3, 15)

    def heal(self) -> bool:
        """Free the disk space."""
        self.world.disks[self._name].empty()
        return self.world.mend(self._name)


class ReadOnlyDisk(Fault):
    """F9: a running broker's file system becomes read-only."""

    def begin(self) -> tuple[str, float]:
        """Make the disk read-only for 3 to 15 s."""
        self._name = self.choose("broker")
        _check_others_hold_everything(self.world)
        self.hold(self._name)
        self.world.disks[self._name].make_read_only()
        return f"disk of {self._name} read-only", self.random.uniform(3, 15)

    def heal(self) -> bool:
        """Kill the broker, remount its disk and restart it, as an operator would."""
        self.world.kill(self._name)
        disk = self.world.disks[self._name]
        disk.unmount()
        disk.mount()
        self.world.restart(self._name)
        self.world.release(self._name)
        return True


class ReplacedDisk(Fault):
    """F16: a broker returns with an empty data folder."""

    def begin(self) -> tuple[str, float]:
        """Kill the broker for 5 to 10 s, and delete its data."""
        self._name = self.choose("broker")
        _check_others_hold_everything(self.world)
        self.hold(self._name)
        self.world.kill(self._name)
        # The broker's workers may still be writing, so the folder first gets another name.
        folder = self.world.data_folders()[self._name]
        removed = folder.rename(folder.with_name(f"removed-{self.random.getrandbits(32)}"))
        shutil.rmtree(removed, ignore_errors=True)
        return f"disk of {self._name} replaced", self.random.uniform(5, 10)

    def heal(self) -> bool:
        """Restart the broker. Until it is ready, no other disk may fail."""
        self.world.restart(self._name)
        if not (self.world.ending or self.world.is_ready(self._name)):
            return False
        self.world.release(self._name)
        return True


class InterruptedCatchUp(ReplacedDisk):
    """F27: a broker with an empty data folder copies sealed segments. It or a leader is killed
    during a copy, or a file that it needs is corrupt."""

    def begin(self) -> tuple[str, float]:
        """Replace the disk."""
        # With two bad replicas of a partition, the third must be in the ISR.
        self._corrupts = self.random.random() < 0.5 and self.world.is_covered(REPLICAS)
        text, lasting_s = super().begin()
        self._is_disturbed = False
        self._corrupt_file: Path | None = None
        return f"{text}, then {'a corrupt file' if self._corrupts else 'a kill'}", lasting_s

    def heal(self) -> bool:
        """Restart the broker, and disturb its catch-up once."""
        world = self.world
        if not (self._is_disturbed or world.ending):
            if self._corrupts:
                self._corrupt_a_leader()
            else:
                self._is_disturbed = interrupt_copy(world, self._name, self.random, "catch-ups")
        if endangers_records(self._corrupt_file):
            world.restart(self._name)
            return False
        return super().heal()

    def _corrupt_a_leader(self) -> None:
        self._is_disturbed = True
        world, suffix = self.world, self.random.choice(SUFFIXES)
        paths = [
            path
            for name in world.free("broker")
            for path in led_files(world, name, sealed_files(world, name, suffix), REPLICAS - 1)
        ]
        if paths and flip_bit(path := self.random.choice(paths), self.random):
            self._corrupt_file = path
            world.counts[f"catch-ups-corrupt{suffix}"] += 1


class CorruptSealedFile(Fault):
    """F26: a bit flips in a file that a leader has just sealed or merged, which its followers are
    about to copy."""

    def begin(self) -> tuple[str, float]:
        """Wait up to 15 s for a new file."""
        self._name = self.choose("broker")
        _check_others_hold_everything(self.world)
        self.hold(self._name)
        self._suffix = self.random.choice(SUFFIXES)
        self._old_files = sealed_files(self.world, self._name, self._suffix)
        self._corrupt_file: Path | None = None
        self._until_s = time.monotonic() + 15
        return f"a bit flips in the next {self._suffix} file of {self._name}", 0.0

    def heal(self) -> bool:
        """Corrupt a file, and wait until the broker has noticed."""
        if self._corrupt_file is None:
            if time.monotonic() < self._until_s and not self.world.ending:
                self._corrupt_new_file()
                return False
        elif endangers_records(self._corrupt_file):
            return False
        self.world.release(self._name)
        return True

    def _corrupt_new_file(self) -> None:
        files = sealed_files(self.world, self._name, self._suffix)
        new_files = {path: key for path, key in files.items() if path not in self._old_files}
        self._old_files = files
        paths = led_files(self.world, self._name, new_files, REPLICAS)
        if paths and flip_bit(paths[0], self.random):
            self._corrupt_file = paths[0]
            self.world.counts[f"copies-corrupt{self._suffix}"] += 1


def _check_others_hold_everything(world: World) -> None:
    """Raise NotPossibleNow unless the cluster can tolerate a disk failure.

    A replica whose disk fails leaves both the ISR and the ELR (invariant 6, eligible replicas).
    After two such failures in a row, only an unclean election could provide a leader.
    """
    faults = (ReadOnlyDisk, FailedSync, ReplacedDisk, InterruptedCatchUp, CorruptSealedFile)
    ending = {fault.__name__ for fault in faults}
    if ending & set(world.held.values()) or not world.is_covered():
        raise NotPossibleNow("a partition has only one in-sync replica, or another disk is failing")


class NoDescriptorsOrReadOnly(Fault):
    """F9: either exhausts a broker's file descriptors or makes its disk read-only."""

    def begin(self) -> tuple[str, float]:
        """Inject one of the two faults at random."""
        either = OpenFiles if self.random.random() < 0.5 or not self.world.disks else ReadOnlyDisk
        self._one = either(self.world, self.random)
        return self._one.begin()

    def heal(self) -> bool:
        """Heal the fault that was chosen."""
        return self._one.heal()


class _Traced(Fault):
    """A fault that attaches strace to a running broker to alter its system calls."""

    def attach(self, name: str, injection: str) -> None:
        """Apply an strace injection to a broker's fdatasync calls. Raises NotPossibleNow."""
        command = ["strace", "-f", "-qq", "-o", "/dev/null", "-p", str(self.world.pid(name))]
        command += ["-e", "trace=fdatasync", "-e", f"inject=fdatasync:{injection}"]
        try:
            self._tracer = subprocess.Popen(
                command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )
        except OSError as error:
            raise NotPossibleNow(str(error)) from None

    def detach(self) -> None:
        """Detach strace from the broker."""
        self._tracer.send_signal(signal.SIGINT)
        try:
            self._tracer.wait(5)
        except subprocess.TimeoutExpired:
            self._tracer.kill()
            self._tracer.wait()


class FailedSync(_Traced):
    """F10: fdatasync fails with EIO, which takes the log directory offline (invariant 32,
    syncs)."""

    def begin(self) -> tuple[str, float]:
        """Inject the error for 2 to 6 s, starting with the first sync or a later one."""
        self._name = self.choose("broker")
        _check_others_hold_everything(self.world)
        when = self.random.choice(("1+", "3", "10+"))
        self.attach(self._name, f"error=EIO:when={when}")
        self.hold(self._name)
        return f"EIO on fdatasync ({when}) of {self._name}", self.random.uniform(2, 6)

    def heal(self) -> bool:
        """Detach strace, and restart the broker if its log directory is offline."""
        if self._tracer.poll() is None:
            self.detach()
        return self.world.mend(self._name)


class SlowSync(_Traced):
    """F11: every fdatasync takes 0.2 to 5 s longer."""

    def begin(self) -> tuple[str, float]:
        """Delay syncs for 5 to 15 s."""
        self._name = self.choose("broker")
        delay_s = self.random.choice((0.2, 1.0, 5.0))
        self.attach(self._name, f"delay_enter={int(delay_s * 1e6)}")
        self.hold(self._name)
        return f"fdatasync of {self._name} delayed by {delay_s} s", self.random.uniform(5, 15)

    def heal(self) -> bool:
        """Detach."""
        if self._tracer.poll() is None:
            self.detach()
        return self.world.mend(self._name)


class PowerLoss(Fault):
    """F13: simulates power loss with kill -9 and a file system shutdown that drops unsynced data.

    It hits one broker, one metadata node or, occasionally, all brokers at once.
    """

    def begin(self) -> tuple[str, float]:
        """Cut the power for 0 to 10 s."""
        kind = self.random.choice(("broker", "broker", "broker", "metadata", "brokers"))
        self._names = self._chosen(kind)
        self.hold(*self._names)
        if self._may_lose_page_cache(self._names):
            self.world.retire_page_cache()
        for name in self._names:
            self.world.kill(name)
            self.world.disks[name].cut_power()
        self.world.counts[f"power-{kind}"] += 1
        return f"power loss of {', '.join(self._names)}", self.random.uniform(0, 10)

    def _chosen(self, kind: str) -> list[str]:
        if kind == "brokers":
            names = self.world.free("broker")
            if len(names) < 2:
                raise NotPossibleNow("too few brokers are free")
            return names
        return [self.choose(kind)]

    def _may_lose_page_cache(self, names: list[str]) -> bool:
        """Return whether records that are only in the page cache may be lost. This can happen if
        several brokers lose power at once, or if one does while the ISR is incomplete."""
        brokers = [name for name in names if name.startswith("broker")]
        leads = self.world.leads()
        topic = self.world.page_cache
        whole = all(
            (lead := leads.get((topic, number))) is not None and lead.in_sync == REPLICAS
            for number in range(self.world.topics[topic])
        )
        return len(brokers) > 1 or (bool(brokers) and not whole)

    def heal(self) -> bool:
        """Remount the disks and restart the nodes."""
        for name in self._names:
            disk = self.world.disks[name]
            disk.unmount()
            disk.mount()
            self.world.restart(name)
            self.world.release(name)
        return True


def tracing_works() -> bool:
    """Return whether this machine allows strace to attach to a process."""
    child = subprocess.Popen(["sleep", "5"])
    try:
        done = subprocess.run(
            ["timeout", "0.5", "strace", "-qq", "-o", os.devnull, "-p", str(child.pid)],
            capture_output=True,
            check=False,
        )
    except OSError:
        return False
    finally:
        child.kill()
        child.wait()
    # Exit code 124 means that strace was still attached at the timeout.
    return done.returncode == 124
