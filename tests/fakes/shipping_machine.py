"""Real log files, and a shipper with a simulated clock and cluster."""

import gzip
import io
import os
import shutil
from datetime import UTC, datetime

from millstream_server.cli.invocation.output import Output
from millstream_server.shipper.delivery.options import ShipOptions
from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.exclusions import Exclusions
from millstream_server.shipper.files.store import PositionStore, unidentified
from millstream_server.shipper.files.tracker import LogTracker

BANNER = ["#Fields: " + "name " * 300]
TIMED = [f"2026-01-05T08:00:{second:02}Z INFO {'text ' * 20}" for second in range(60)]


class Machine:
    """A folder of logs, a shipper that can crash, and the sink of that shipper."""

    record_bytes_max = 1 << 20

    def __init__(self, root):
        self.folder, self.state = root.resolve() / "shop", root / "state"
        self.folder.mkdir()
        self.now_s = 1_800_000_000.0
        self.stored, self.pending, self.tracker = [], [], None
        self.times = []
        self.entries, self.sent_headers = [], []
        self.stderr = io.StringIO()

    @property
    def messages(self):
        return self.stderr.getvalue()

    def send(self, key, headers, entries, done):
        self.times += [datetime.fromtimestamp(e.timestamp_ms / 1000, UTC) for e in entries]
        self.entries += entries
        self.sent_headers += [headers] * len(entries)
        self.pending.append(([entry.value.decode() for entry in entries], done))

    def acknowledge(self, count=None):
        for values, done in self.pending[:count]:
            self.stored += values
            done()
        del self.pending[:count]

    def start(
        self,
        pattern="*.log",
        *,
        follow=True,
        again=False,
        descriptors=100,
        topic="logs",
        deleted_bytes_max=None,
        excluded=(),
        from_end=False,
        encoding=None,
        quiet=True,
    ):
        self.crash()
        self.report = ShipReport(Output(stderr=self.stderr, quiet=quiet))
        options = ShipOptions(topic, None, "web-1", UTC, self.state, encoding=encoding)
        names = pattern if isinstance(pattern, list) else [pattern]
        patterns = [str(self.folder / name) for name in names]
        self.context = ShipContext(options, patterns, follow, again, self, self.report, descriptors)
        self.context.deleted_bytes_max = deleted_bytes_max
        self.context.exclusions = Exclusions(excluded, patterns)
        self.context.from_end = from_end
        self.store = PositionStore(self.state, topic)
        if topic == unidentified("logs"):
            self.store.assume_last_destination()
        else:
            self.store.switch_to(topic)
        self.tracker = LogTracker(self.context, self.store)

    def crash(self):
        if self.tracker:
            self.tracker.close()
            self.store.close()
        self.pending, self.tracker = [], None

    def stall(self, *pauses_s):
        """Poll during an outage, in which nothing is acknowledged."""
        for pause_s in pauses_s:
            self.now_s += pause_s
            self.tracker.scan(self.now_s)
            while self.tracker.read(self.now_s):
                pass
        self.tracker.save()

    def stop(self, *, is_cluster_up=True):
        """Stop as after SIGTERM."""
        self.tracker.flush()
        if is_cluster_up:
            self.acknowledge()
        self.tracker.abandon(self.now_s)
        self.tracker.save()
        self.crash()

    def poll(self, *pauses_s):
        for pause_s in pauses_s or (0.25, 2, 2):
            self.now_s += pause_s
            self.tracker.scan(self.now_s)
            while self.tracker.read(self.now_s):
                pass
            self.acknowledge()
        self.tracker.save()

    def run(self, pattern="*.log", **options):
        """Ship once, and return the new lines."""
        before = len(self.stored)
        self.start(pattern, follow=False, **options)
        self.poll(0.25)
        self.stop()
        return self.stored[before:]

    def write(self, lines, name="app.log", mode="ab"):
        data = lines if isinstance(lines, bytes) else "".join(f"{x}\n" for x in lines).encode()
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        with open(self.folder / name, mode) as file:
            file.write(data)
        self.now_s += 0.01
        os.utime(self.folder / name, (self.now_s, self.now_s))

    def rotation(self, method, compress):
        """Rotate as logrotate does, and yield between the steps."""
        live, first = self.folder / "app.log", self.folder / "app.log.1"
        numbered = {int(path.name.split(".")[2]): path for path in self.folder.glob("app.log.*")}
        for number, path in sorted(numbered.items(), reverse=True):
            path.rename(path.with_name(path.name.replace(str(number), str(number + 1))))
        yield
        if method == "rename":
            live.rename(first)
            yield
        else:
            yield from self._write_slowly(live.read_bytes(), first.name)
        self.write(b"", mode="wb")
        yield
        if compress:
            yield from self._write_slowly(gzip.compress(first.read_bytes()), "app.log.1.gz")
            shutil.copystat(first, f"{first}.gz")
            first.unlink()

    def rotate(self, method="rename", compress=False):
        list(self.rotation(method, compress))

    def _write_slowly(self, data, name):
        for half in (data[: len(data) // 2], data[len(data) // 2 :]):
            self.write(half, name)
            yield
