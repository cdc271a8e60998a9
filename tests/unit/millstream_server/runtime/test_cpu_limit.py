"""The usable processors and memory follow the affinity, and the quotas of cgroup v1 and v2."""

import os
from math import inf

import pytest

from millstream_server.runtime.system import platform
from millstream_server.runtime.system.platform import cpu_limit, memory_limit, usable_processors

V1 = "cgroup cgroup rw,cpu,cpuacct"
V2 = "cgroup2 cgroup2 rw"


def v1(quota_us: int, folder: str = ".") -> dict[str, str]:
    return {f"{folder}/cpu.cfs_quota_us": f"{quota_us}", f"{folder}/cpu.cfs_period_us": "100000"}


# The process's cgroups, the root and the type of the mount, the files below it, and the limit.
LAYOUTS = {
    "v2 container": ("0::/", "/", V2, {"cpu.max": "150000 100000"}, 1.5),
    "v2 without a limit": ("0::/", "/", V2, {"cpu.max": "max 100000"}, inf),
    "v2 service": ("0::/a/b", "/", V2, {"a/b/cpu.max": "100000 50000"}, 2),
    "v2 stricter parent": ("0::/a/b", "/", V2, {"a/cpu.max": "1 2", "a/b/cpu.max": "8 2"}, 0.5),
    "v2 limit of a sibling": ("0::/a", "/", V2, {"b/cpu.max": "1 1"}, inf),
    "v1 container": ("3:cpu,cpuacct:/docker/a\n2:cpuset:/b", "/docker/a", V1, v1(200_000), 2),
    "v1 without a limit": ("3:cpu:/", "/", V1, v1(-1), inf),
    "v1 beside v2": ("3:cpu:/a/b:c\n0::/d", "/", V1, v1(-1, "a/b:c") | v1(300_000, "a"), 3),
    "v1 escaped name": (r"3:cpu:/a\x2db", r"/a\134x2db", V1, v1(100_000), 1),
    "v1 mount of another cgroup": ("3:cpu:/a", "/b", V1, v1(100_000), inf),
    "unknown format": ("0::/", "/", V2, {"cpu.max": "plenty"}, inf),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_cpu_limit_is_the_lowest_quota_above_the_process(tmp_path, layout):
    *layout, limit = LAYOUTS[layout]
    create_cgroups(tmp_path, *layout)
    assert cpu_limit(tmp_path) == limit


@pytest.mark.parametrize(
    ("cgroups", "source", "files", "limit"),
    [
        ("0::/a", V2, {"a/memory.max": "max", "memory.max": "1024"}, 1024),
        ("0::/", V2, {"memory.max": "max"}, inf),
        ("3:cpu:/b\n2:memory:/a", "cgroup cgroup rw,memory", {"a/memory.limit_in_bytes": "8"}, 8),
    ],
)
def test_the_memory_limit_is_the_lowest_above_the_process(tmp_path, cgroups, source, files, limit):
    create_cgroups(tmp_path, cgroups, "/", source, files)
    assert memory_limit(tmp_path) == limit


def test_only_cgroups_with_a_reachable_limit_are_watched(tmp_path):
    files = {
        "memory.limit_in_bytes": str(2**63 - 4096),
        "a/memory.limit_in_bytes": "1024",
        "a/memory.stat": "rss 1\ntotal_cache 500\ntotal_rss 20\ntotal_shmem 3",
    }
    create_cgroups(tmp_path, "2:memory:/a", "/", "cgroup cgroup rw,memory", files)
    [cgroup] = platform.memory_cgroups(tmp_path)
    assert platform.unreclaimable_bytes(cgroup) == 23


def create_cgroups(tmp_path, cgroups, root, source, files):
    (tmp_path / "cgroup").write_text(f"{cgroups}\n")
    (tmp_path / "mountinfo").write_text(
        "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
        f"30 20 0:33 {root} {tmp_path}/mount\\040point rw shared:9 - {source}\n"
    )
    for name, text in files.items():
        path = tmp_path / "mount point" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")


def test_a_system_without_cgroups_has_no_cpu_limit(tmp_path):
    assert cpu_limit(tmp_path) == inf


@pytest.mark.parametrize(("limit", "count"), [(0.1, 1), (2, 2), (2.5, 3), (16, 8), (inf, 8)])
def test_usable_processors_round_the_limit_up_within_the_affinity(monkeypatch, limit, count):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)))
    monkeypatch.setattr(platform, "cpu_limit", lambda _: limit)
    assert usable_processors() == count
