"""The thirty services of the fleet, which differ greatly in format and volume."""

from typing import NamedTuple

from tools.benchmarks.search.fleet import formats


class Service(NamedTuple):
    """A program that runs in some pods."""

    name: str
    namespace: str
    write: formats.LineWriter
    pods: int
    #: About the number of its lines among a thousand of the fleet.
    share: float


SERVICES = (
    Service("ingress", "edge", formats.nginx_ingress, pods=3, share=260),
    Service("assets", "edge", formats.nginx_assets, pods=2, share=45),
    Service("checkout", "shop", formats.spring_boot, pods=4, share=110),
    Service("catalog", "shop", formats.spring_boot, pods=3, share=50),
    Service("ledger", "money", formats.spring_boot, pods=2, share=14),
    Service("invoices", "money", formats.spring_boot, pods=1, share=3),
    Service("tax", "money", formats.spring_boot, pods=1, share=0.6),
    Service("storefront", "shop", formats.python_logging, pods=4, share=85),
    Service("recommender", "data", formats.python_logging, pods=2, share=25),
    Service("mailer", "shop", formats.python_logging, pods=1, share=6),
    Service("importer", "data", formats.python_logging, pods=1, share=1.5),
    Service("reports", "data", formats.python_logging, pods=1, share=0.2),
    Service("router", "edge", formats.logfmt, pods=3, share=95),
    Service("sessions", "shop", formats.logfmt, pods=2, share=35),
    Service("stock", "shop", formats.logfmt, pods=2, share=12),
    Service("webhooks", "shop", formats.logfmt, pods=1, share=4),
    Service("pager", "ops", formats.logfmt, pods=1, share=0.1),
    Service("orders-db", "db", formats.postgresql, pods=1, share=32),
    Service("users-db", "db", formats.postgresql, pods=1, share=7),
    Service("cache", "db", formats.redis, pods=2, share=0.5),
    Service("kubelet", "kube-system", formats.klog, pods=6, share=28),
    Service("apiserver", "kube-system", formats.klog, pods=2, share=10),
    Service("scheduler", "kube-system", formats.klog, pods=1, share=1),
    Service("sshd", "host", formats.sshd_syslog, pods=6, share=9),
    Service("kernel", "host", formats.kernel_syslog, pods=6, share=1),
    Service("payments", "money", formats.pino_json, pods=3, share=60),
    Service("search", "shop", formats.pino_json, pods=2, share=30),
    Service("coupons", "shop", formats.pino_json, pods=1, share=2),
    Service("events", "data", formats.wide_json, pods=3, share=40),
    Service("audit", "ops", formats.wide_json, pods=1, share=5),
)
