"""``make campaign NAME=fuzz``: checks that every parser that runs before authentication, the
client's transport, the Kafka request parsers, the batch codecs, the query parser and the parsers of
log lines either parse or reject any input, and that any batch can be sealed.

A coverage-guided fuzzer mutates valid inputs for each check in ``fuzzed``. MINUTES is the total
time for all checks, and each gets at least a second. INPUT names the file of a failing input,
to run it again without the fuzzer.

A failing input stops its check, is saved to a file, and makes the exit code 1.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.repository import ROOT
from tools.campaigns.fuzzing.fuzz_seeds import FURTHER_SEEDS, SEEDS
from tools.campaigns.fuzzing.fuzzed import CHECKS
from tools.figures import integer, print_result, progress

_INPUT_BYTES_MAX = 8 * 1024
# An input that needs more time or memory than this counts as a failure.
_INPUT_S = 60
_MEGABYTES = 1_000
_INPUTS = re.compile(r"number_of_executed_units: (\d+)")
_FAILED = re.compile(r"Test unit written to (.+)")
_SHOWN = 2_000


def fuzz(name: str, folder: Path, seconds: int) -> tuple[int, str | None]:
    """Fuzz one check. Return the number of inputs tried, and the file of the failing input, if
    any."""
    inputs = folder / name
    inputs.mkdir()
    for number, seed in enumerate([SEEDS[name], *FURTHER_SEEDS.get(name, ())]):
        (inputs / f"seed-{number}").write_bytes(seed)
    done = subprocess.run(
        [
            *(sys.executable, "-m", "tools.campaigns.fuzzing.fuzzer", name, str(inputs)),
            f"-max_total_time={seconds}",
            f"-max_len={_INPUT_BYTES_MAX}",
            f"-timeout={_INPUT_S}",
            f"-rss_limit_mb={_MEGABYTES}",
            f"-artifact_prefix={inputs}-",
            "-print_final_stats=1",
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        errors="replace",
    )
    count, failed = _INPUTS.search(done.stderr), _FAILED.search(done.stderr)
    if failed is not None:
        # An exception is printed to stdout. A timeout appears only at the end of the fuzzer's
        # stderr.
        progress(done.stdout.strip() or done.stderr[-_SHOWN:])
    elif done.returncode or count is None:
        raise SystemExit(f"the fuzzer failed:\n{done.stderr[-_SHOWN:]}")
    return int(count[1]) if count else 0, failed[1] if failed else None


def run_again(path: Path) -> int:
    """Run one input with the check that its file name starts with. Exceptions propagate."""
    CHECKS[path.name.partition("-")[0]](path.read_bytes())
    progress("this input does not fail")
    return 0


def main() -> int:
    if os.environ.get("INPUT"):
        return run_again(Path(os.environ["INPUT"]))
    begin = time.monotonic()
    folder = Path(tempfile.mkdtemp(prefix="fuzz-"))
    # To libFuzzer, a time of 0 means no limit.
    seconds = max(1, integer("MINUTES", 6) * 60 // len(CHECKS))
    inputs: dict[str, int] = {}
    failures: list[str] = []
    for name in CHECKS:
        progress(f"{name}: {seconds} s")
        inputs[name], failed = fuzz(name, folder, seconds)
        progress(f"{name}: {inputs[name]} inputs")
        if failed is not None:
            failures.append(failed)
            progress(f"to reproduce the failure: make campaign NAME=fuzz INPUT={failed}")
    if not failures:
        shutil.rmtree(folder)
    print_result(
        {
            "inputs": sum(inputs.values()),
            "by_check": inputs,
            "failures": failures,
            "seconds": round(time.monotonic() - begin, 1),
        }
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
