"""A text of ``millstream cluster apply`` means the same as a YAML block, with its line break."""

import pytest
import yaml

from millstream import Admin, Producer, search_counts
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.cluster.restored import committed_values

pytestmark = pytest.mark.slow

SEARCH = {"topics": "logs\n", "query": "order=17\n", "stats": "sum(order)\n", "by": ["word\n"]}
PARSER = {
    "regex": "^(?P<time>\\S+) (?P<order>\\d+) (?P<message>.*)\n",
    "where": "service=till\n",
    "timeLayout": "%Y/%m/%d-%H:%M:%S\n",
}
MASK = {"mask": "email\n", "fields": ["pin\n"], "regexes": ["coupon (\\w+)\n"]}
RULE = {"above": 100, "extractRegex": "(?P<word>c\\w+)\n", **SEARCH}
PANELS = [
    {"title": "Orders", "kind": "graph", **SEARCH},
    {"title": "Lines", "kind": "lines", "topics": "logs", "columns": ["order\n"]},
]
DECLARATION = {
    "topics": [{"name": "logs", "partitions": 1}],
    "parsers": [{"name": "tills", "topics": "logs\n", **PARSER}],
    "policies": [
        {"name": "coupons", "topics": "logs\n", "where": "order=17\n", **MASK},
        {"name": "tests", "topics": "logs\n", "where": "service=till\norder~^0$\n", "drop": True},
    ],
    "alerts": {"rules": [{"name": "orders", **RULE}]},
    "dashboards": [{"name": "Tills", "filter": "service=till\n", "panels": PANELS}],
}


@pytest.mark.parametrize("style", "|>")
def test_blocks_work_and_a_second_apply_changes_nothing(tmp_path, capsys, caplog, style):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)
    file = tmp_path / "cluster.yaml"
    file.write_text(yaml.dump(DECLARATION, default_style=style))
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        address = cluster.bootstrap_servers
        for _ in range(2):
            code = main(["cluster", "apply", str(file), "-b", address])
            printed = "".join(capsys.readouterr())
            assert code == 0, printed
        assert printed.count("unchanged") >= 5
        assert "updated" not in printed
        with Producer(bootstrap_servers=address) as producer:
            for order in (0, 17):
                line = f"2026/01/02-10:00:00 {order} coupon AB1 pin=7 ann@example.com"
                producer.send("logs", line, headers={"service": "till"})
        [stored] = committed_values("logs", bootstrap_servers=address).values()
        assert stored.endswith(b"17 coupon MASKED-coupons pin=MASKED-coupons MASKED-coupons")
        assert admin.test_parser("tills").samples[0].time_ms
        rule = admin.describe_alert("orders").rule
        [group] = search_counts("logs", rule.query, by=rule.group_by, bootstrap_servers=address)
        assert "coupon" in str(group)
        chart, lines = admin.describe_dashboard("Tills").panels
        assert (*chart.group_by, *lines.columns, *chart.topics) == ("word", "order", "logs")
        assert chart.statistic == rule.statistic == "sum(order)"
