"""Members of groups that read in the background during a ``with``, and commit by its end."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.kafka.clients.client import TIMEOUT_S

# Members of classic groups learn of a rebalance by their heartbeats.
HEARTBEAT_MS = 100


class Member:
    """Partitions are numbers; ``read`` has pairs of a partition and an offset."""

    def __init__(self):
        self.owned = frozenset()
        self.revoked = frozenset()
        self.read = []

    def gain(self, partitions):
        self.owned |= set(partitions)

    def lose(self, partitions):
        lost = set(partitions)
        self.revoked |= lost
        self.owned -= lost


class ThreadMember(Member):
    """``run(member)`` polls until ``member.stopping`` is set."""

    def __init__(self, run):
        super().__init__()
        self.stopping = threading.Event()
        self._run = run

    def __enter__(self):
        thread = ThreadPoolExecutor(1)
        self._done = thread.submit(self._run, self)
        thread.shutdown(wait=False)
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self._done.result(TIMEOUT_S)


class ProcessMember(Member):
    """``note(member, line)`` gets each line that the command prints."""

    def __init__(self, command, note):
        super().__init__()
        self._command = command
        self._note = note

    def __enter__(self):
        self._process = subprocess.Popen(
            self._command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self._listener = threading.Thread(target=self._listen, daemon=True)
        self._listener.start()
        return self

    def _listen(self):
        with self._process.stdout as lines:
            for line in lines:
                print(line, end="")
                self._note(self, line)

    def __exit__(self, *_):
        self._process.terminate()
        try:
            self._process.wait(TIMEOUT_S)
        finally:
            self._process.kill()
            self._listener.join()
