"""Prometheus' Alertmanager on loopback, which forwards every alert to a webhook without delay."""

from contextlib import closing, contextmanager
from http.client import HTTPConnection

import yaml

from millstream_server.local_cluster.process import NodeProcess
from millstream_server.runtime.network.ports import ReservedPorts
from tests.fakes.webhook import Webhook
from tests.programs import installed
from tests.waiting import wait_until


class Alertmanager:
    def __init__(self, port, receiver):
        self.url = f"http://127.0.0.1:{port}"
        self._port, self._receiver = port, receiver

    def forwarded(self, status, **labels):
        """Return the forwarded requests for the alerts with these labels."""
        return [
            request
            for request in self._receiver.accepted(status=status)
            if labels.items() <= request.body["commonLabels"].items()
        ]

    def is_ready(self):
        connection = HTTPConnection("127.0.0.1", self._port, timeout=30)
        try:
            connection.request("GET", "/-/ready")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()


@contextmanager
def running_alertmanager(folder):
    program = installed("prometheus-alertmanager", "prometheus-alertmanager")
    folder.mkdir()
    with Webhook() as receiver, closing(ReservedPorts()) as ports:
        route = {"group_by": ["..."], "group_wait": "0s", "group_interval": "100ms"}
        config = {
            "route": route | {"receiver": "webhook"},
            "receivers": [{"name": "webhook", "webhook_configs": [{"url": receiver.url}]}],
        }
        (folder / "config.yml").write_text(yaml.safe_dump(config))
        port = ports.take()
        command = [
            program,
            f"--config.file={folder / 'config.yml'}",
            f"--storage.path={folder / 'data'}",
            f"--web.listen-address=127.0.0.1:{port}",
            "--cluster.listen-address=",
        ]
        process = NodeProcess(command, folder / "alertmanager.log", outlive_parent=False)
        process.start()
        try:
            alertmanager = Alertmanager(port, receiver)
            wait_until(alertmanager.is_ready, lambda: "\n".join(process.log_tail(20)))
            yield alertmanager
        finally:
            process.kill()
