"""Measures the responsiveness and the memory of a live tail while a producer sends many lines."""

import json
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from itertools import cycle

from playwright.sync_api import Browser, CDPSession, Page

from millstream import Admin, NewTopic
from tests.repository import ROOT
from tools.benchmarks.console.pages import HISTOGRAM, LINES, opened
from tools.benchmarks.report import Report
from tools.figures import progress

_TOPIC = "logs.live"
_INTERVAL_S = 10
_KEY_PAUSE_S = 0.23
_RATE_SHARE_MIN = 0.95
_BEHIND_MS_MAX = 1000
# A response within 100 ms feels immediate.
_RESPONSE_MS_MAX = 100
# Memory is flat if it stays within this factor of its value after the first interval.
_GROWTH_MAX = 1.25

# This function starts a recording, and ``stopRecording()`` then ends it and returns the
# samples. The page therefore holds no samples while its memory is measured, and the pause for the
# forced garbage collection is not recorded.
_RECORD = """() => {
  const samples = { frames: [], tasks: [], keys: [], behind: [] };
  let previous, frame;
  const onFrame = () => {
    const now = performance.now();
    if (previous) samples.frames.push(now - previous);
    previous = now;
    frame = requestAnimationFrame(onFrame);
  };
  onFrame();
  const tasks = new PerformanceObserver((list) =>
    samples.tasks.push(...list.getEntries().map((entry) => entry.duration)));
  tasks.observe({ type: "longtask" });
  const onKey = ({ timeStamp }) => requestAnimationFrame(() =>
    setTimeout(() => samples.keys.push(performance.now() - timeStamp)));
  addEventListener("keydown", onKey, true);
  const timer = setInterval(() => {
    const sent = /sent at (\\d+)/.exec(document.querySelector(%s)?.textContent);
    if (sent) samples.behind.push(Date.now() - Number(sent[1]));
  }, 70);
  window.stopRecording = () => {
    cancelAnimationFrame(frame);
    tasks.disconnect();
    removeEventListener("keydown", onKey, true);
    clearInterval(timer);
    delete window.stopRecording;
    return samples;
  };
}"""


def measure(browser: Browser, address: str, rate: int, seconds: int, report: Report) -> None:
    """Follow all topics while typing in the query box. Raises RuntimeError if the producer
    fails."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, partitions=3)])
    samples: dict[str, list[float]] = defaultdict(list)
    memory: list[dict[str, float]] = []
    cpu_s = 0.0
    module = "tools.benchmarks.console.producer"
    command = [sys.executable, "-m", module, address, _TOPIC, str(rate), str(seconds)]
    with opened(browser, address, "logs?live=1", {"histogram": [HISTOGRAM]}) as (page, _):
        devtools = page.context.new_cdp_session(page)
        devtools.send("Performance.enable", {"timeDomain": "threadTicks"})
        page.get_by_role("combobox", name="Query", exact=True).focus()
        with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as producer:
            try:
                page.locator(LINES, has_text="sent at").first.wait_for(timeout=120_000)
                begin_s, intervals = time.monotonic(), max(2, round(seconds / _INTERVAL_S))
                # The last interval ends shortly before the producer does.
                interval_s = max(seconds - 1, seconds / 2) / intervals
                for index in range(1, intervals + 1):
                    cpu_s -= _cpu_seconds(devtools)
                    for name, values in _record(page, begin_s + index * interval_s).items():
                        samples[name] += values
                    cpu_s += _cpu_seconds(devtools)
                    memory.append(_memory(devtools))
                    progress(f"after {time.monotonic() - begin_s:.0f} s: {memory[-1]}")
                cpu_share = cpu_s / (time.monotonic() - begin_s)
                output, _ = producer.communicate()
            finally:
                producer.kill()
    if producer.returncode:
        raise RuntimeError(f"the producer exited with code {producer.returncode}")
    report.at_least("tail, lines sent per second", float(output), _RATE_SHARE_MIN * rate)
    report.add("tail, CPU of the page's main thread, %", 100 * cpu_share)
    _report_samples(samples, report)
    for name, first in memory[0].items():
        values = [one[name] for one in memory]
        report.add(f"tail, {name} after {interval_s:.0f} s", first)
        limit = _GROWTH_MAX * first
        report.add(f"tail, {name} at the end", values[-1], at_most=limit)
        report.add(f"tail, {name} at the peak", max(values))


def _record(page: Page, until_s: float) -> dict[str, list[float]]:
    """Type and delete a letter repeatedly, and return the page's samples in milliseconds."""
    page.evaluate(_RECORD % json.dumps(LINES))
    for key in cycle(("x", "Backspace")):
        page.keyboard.press(key)
        time.sleep(_KEY_PAUSE_S)
        if key == "Backspace" and time.monotonic() >= until_s:
            break
    samples: dict[str, list[float]] = page.evaluate("stopRecording()")
    return samples


def _cpu_seconds(devtools: CDPSession) -> float:
    metrics = devtools.send("Performance.getMetrics")["metrics"]
    return float(next(one["value"] for one in metrics if one["name"] == "ThreadTime"))


def _memory(devtools: CDPSession) -> dict[str, float]:
    devtools.send("HeapProfiler.collectGarbage")
    usage = devtools.send("Runtime.getHeapUsage")
    return {
        "JS heap MB": round(usage["usedSize"] / 1e6, 2),
        "array buffers MB": round(usage["backingStorageSize"] / 1e6, 2),
        "DOM nodes": devtools.send("Memory.getDOMCounters")["nodes"],
    }


def _report_samples(samples: dict[str, list[float]], report: Report) -> None:
    for name, values, limit in (
        ("age of the newest line", samples["behind"], _BEHIND_MS_MAX),
        ("gap between frames", samples["frames"], _RESPONSE_MS_MAX),
        ("key press to frame", samples["keys"], _RESPONSE_MS_MAX),
    ):
        if not values:
            raise RuntimeError(f"the page recorded no {name}")
        p99 = sorted(values)[len(values) * 99 // 100]
        report.add(f"tail, {name}, median ms", statistics.median(values))
        report.add(f"tail, {name}, p99 ms", p99, at_most=limit)
        report.add(f"tail, {name}, longest ms", max(values))
    report.add("tail, tasks longer than 50 ms", len(samples["tasks"]))
    report.add("tail, longest of these tasks, ms", max(samples["tasks"], default=0))
