"""Uses every blocking client and the logging handler, in a given order of steps.

Usage: ``patching_program.py ADDRESS TOPIC STEP...``. After the last step, the program checks that
the clients work, and that a waiting client lets other greenlets run.
"""

import logging
import os
import sys
import warnings

ADDRESS, TOPIC, *STEPS = sys.argv[1:]
SETTINGS = {"bootstrap_servers": ADDRESS}
WAIT_S = 20
log = logging.getLogger("application")


class Application:
    def __init__(self):
        self.uses = 0
        self.handler = None

    def hide_uvloop(self):
        sys.modules["uvloop"] = None

    def load_gevent(self):
        import gevent.monkey  # noqa: F401

    def patch(self):
        from gevent import monkey

        warnings.simplefilter("ignore", monkey.MonkeyPatchWarning)  # about the import of ssl
        monkey.patch_all()

    def import_sdk(self):
        import millstream.logging
        from millstream import Admin, Consumer, Producer, QueueConsumer  # noqa: F401

        self.sdk = millstream

    def create(self):
        self.handler = self.sdk.logging.MillstreamHandler(f"{TOPIC}.log", **SETTINGS)
        log.addHandler(self.handler)
        self._create_clients()

    def _create_clients(self):
        # Each process has its own topic, so that the parent's consumers take no records.
        self.topic = f"{TOPIC}.{os.getpid()}"
        self.admin = self.sdk.Admin(**SETTINGS)
        self.admin.create_topics([self.sdk.NewTopic(self.topic, 1)])
        self.producer = self.sdk.Producer(**SETTINGS)
        self.consumer = self.sdk.Consumer(self.topic, auto_offset_reset="earliest", **SETTINGS)
        self.queue = self.sdk.QueueConsumer(self.topic, group=self.topic, **SETTINGS)

    def fork(self):
        warnings.filterwarnings("ignore", "This process .* is multi-threaded")
        if child := os.fork():
            os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        if self.handler is None:
            return
        for call in (self.admin.list_topics, lambda: self.producer.send(self.topic, b"")):
            try:
                call()
            except self.sdk.ForkedError:
                continue
            raise AssertionError("a client of the parent works in the child")
        self._create_clients()

    def log(self):
        """Start the handler's threads, and do not wait for them, as a worker of gunicorn does."""
        log.warning("booting")

    def use(self):
        value = self._send()
        assert self._poll() == self._receive() == value

    def _send(self):
        self.uses += 1
        log.warning("use %d", self.uses)
        self.handler.flush()
        assert self.topic in [topic.name for topic in self.admin.list_topics()]
        self.producer.send_and_wait(self.topic, b"%d" % self.uses)
        return b"%d" % self.uses

    def _poll(self):
        return self.consumer.poll(WAIT_S).value

    def _receive(self):
        [job] = self.queue.receive(timeout=WAIT_S)
        job.accept()
        return job.value

    def _process(self):
        values = []

        def handle(job):
            values.append(job.value)
            self.queue.stop()

        self.queue.process(handle, concurrency=2)
        return values[0]

    def check(self):
        import gevent

        for take_job in (self._receive, self._process):
            waiting = [gevent.spawn(self._poll), gevent.spawn(take_job)]
            gevent.sleep(0.01)  # Both wait now. If they blocked the OS thread, they would time out.
            value = self._send()
            assert [one.get() for one in waiting] == [value, value]
        if "load_gevent" in STEPS:
            self._check_thread_pools()
        for client in (self.queue, self.consumer, self.producer, self.admin, self.handler):
            client.close()
        print(self.uses)

    def _check_thread_pools(self):
        """These calls deadlock if gevent has found another thread while it patched."""
        from concurrent.futures import ThreadPoolExecutor

        import gevent

        with ThreadPoolExecutor(2) as pool:
            gevent.joinall([gevent.spawn(pool.submit, int) for _ in range(2)], raise_error=True)


application = Application()
for step in (*STEPS, "check"):
    getattr(application, step)()
