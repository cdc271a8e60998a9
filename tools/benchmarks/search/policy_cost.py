"""Measures the CPU time that policies add to loading logs."""

import statistics

from millstream import Admin, Policy
from tests.cluster.request_cost.versions import CHECKOUT
from tools.benchmarks.report import Report
from tools.benchmarks.search.store import LOADING_CPU, load
from tools.benchmarks.search.stores import running_millstream
from tools.benchmarks.search.workloads import Workload

_WITHOUT = "no policies"
_WITH = "five masks and five drops"
_TIMES_MAX = 2

# The mask of addresses changes every batch of the fleet. The drops remove few lines, because each
# removed line makes the rest of the work cheaper.
_MASKS = (
    Policy("addresses", "@logs", mask="ip-address"),
    Policy("cards", "@logs", mask="card-number"),
    Policy("mail", "@logs", mask="email", hash=True),
    Policy("tokens", "@logs", mask=["bearer-token", "jwt", "api-key", "password"]),
    Policy("own", "@logs", mask_fields="session", mask_regexes=r"customer (\d+)"),
)
_DROPS = {
    "health": "path=/healthz status=200",
    "pool": 'service=ledger level=debug "Pool stats"',
    "scheduler": "service=scheduler level=info",
    "cache": '"Cache hit" service=invoices',
    "redirects": "status=301 method=POST",
}


def measure_policies(workload: Workload, repeat: int, report: Report) -> None:
    """Load the lines into new nodes, with and without policies in turns. Raises BenchmarkError."""
    drops = [Policy(name, "@logs", where=where, drop=True) for name, where in _DROPS.items()]
    for column in (_WITHOUT, _WITH) * repeat:
        with (
            running_millstream(CHECKOUT, workload, is_sealed=True) as store,
            Admin(bootstrap_servers=store.node.address) as admin,
        ):
            store.name = column
            if column == _WITH:
                admin.apply_policies([*_MASKS, *drops])
            load(store, workload, report)
            for info in admin.list_policies():
                share = 100 * info.affected_lines / workload.line_count
                report.add(f"lines that {info.name} has affected, %", share, column=column)
    with_s, without_s = (
        statistics.median(report.columns[column][LOADING_CPU]) for column in (_WITH, _WITHOUT)
    )
    report.at_most(f"{LOADING_CPU}, times that without policies", with_s / without_s, _TIMES_MAX)
