"""A pytest plugin that prints a line of progress at intervals, instead of a dot for each test."""

import time

import pytest

_INTERVAL_S = 15


def pytest_configure(config):
    if config.get_verbosity() < 0 and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Progress(config))


class _Progress:
    def __init__(self, config):
        self._config = config
        self._started_s = time.monotonic()
        self._printed_s = self._started_s
        self._total = 0
        self._finished = 0
        self._failed = set()

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        if not self._total:
            self._print(f"running {len(ids):,} tests, the slowest first")
        self._total = len(ids)

    def pytest_collection_finish(self, session):
        self._total = len(session.items)

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self):
        category, _, word = yield
        return category, "", word

    def pytest_runtest_logreport(self, report):
        if report.failed and report.nodeid not in self._failed:
            self._failed.add(report.nodeid)
            self._print(f"FAILED {report.nodeid}")

    def pytest_runtest_logfinish(self):
        self._finished += 1
        if time.monotonic() - self._printed_s >= _INTERVAL_S:
            self._printed_s = time.monotonic()
            self._print(f"{self._finished:,} of {self._total:,} tests have run")

    def _print(self, text):
        minutes, seconds = divmod(int(time.monotonic() - self._started_s), 60)
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        terminal.write_line(f"{minutes:2}:{seconds:02}  {text}")
        terminal.flush()
