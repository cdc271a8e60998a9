"""A real node with syslog ports, and senders for them."""

import socket
import ssl
from contextlib import contextmanager

from millstream import Admin, search
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.scraping import values
from tests.fakes.certificate_authority import Authority
from tests.waiting import LIMIT_S, wait_until


def numbered(word, count, padding=0):
    return [b"<14>%s %d%s" % (word.encode(), number, b"." * padding) for number in range(count)]


def stored(address, query, count, **settings):
    """Wait for ``count`` hits in the topic syslog, and return all hits in the order of offsets."""

    def enough():
        hits = list(search("syslog", query, bootstrap_servers=address, **settings))
        return len(hits) >= count and sorted(hits, key=lambda hit: hit.offset)

    return wait_until(enough, f"{count} hits for {query}", pause_s=0.05)


class SyslogNode(EmbeddedNode):
    """``port`` serves UDP and TCP, and ``tls_port`` serves TLS."""

    def __init__(self, folder, ports, **config):
        self.port, self.tls_port = ports.take_all([0, 0])
        self.authority = Authority(folder / "authority")
        certificate, key = map(str, self.issue_certificate())
        super().__init__(
            folder,
            syslog_listener=f"127.0.0.1:{self.port}",
            syslog_tls_listener=f"127.0.0.1:{self.tls_port}",
            syslog_tls_certificate_file=certificate,
            syslog_tls_key_file=key,
            **config,
        )

    def issue_certificate(self):
        return self.authority.issue("syslog", "localhost")

    def connect(self, transport, certificate=None):
        endpoint = socket.socket(
            type=socket.SOCK_DGRAM if transport == "udp" else socket.SOCK_STREAM
        )
        endpoint.settimeout(LIMIT_S)
        endpoint.connect(("127.0.0.1", self.tls_port if transport == "tls" else self.port))
        if transport != "tls":
            return endpoint
        context = ssl.create_default_context(cafile=self.authority.ca)
        if certificate:
            context.load_cert_chain(*certificate)
        return context.wrap_socket(endpoint, server_hostname="localhost")

    def send(self, transport, messages):
        with self.connect(transport) as endpoint:
            for message in messages:
                endpoint.sendall(message + b"\n")

    def metric(self, name, **labels):
        return sum(values(self.admin_port, f"millstream_syslog_{name}", **labels))

    def dropped(self, cause):
        return self.metric("dropped_messages_total", cause=cause)

    def wait_for_log(self, text):
        wait_until(lambda: text in self.log_path.read_text(), f"the log line {text!r}")


@contextmanager
def syslog_node(folder, token=None, **config):
    """Run a node that has the topic syslog. Yields the node and its administrator."""
    with ReservedPorts() as ports:
        node = SyslogNode(folder, ports, **config)
        try:
            node.start()
            with Admin(
                bootstrap_servers=node.address, **({"token": token} if token else {})
            ) as admin:
                admin.create_topics(["syslog"])
                yield node, admin
        finally:
            node.kill()
