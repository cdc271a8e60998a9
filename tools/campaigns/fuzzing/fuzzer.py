"""The process in which atheris runs one of the checks of ``fuzzed``, for
``make campaign NAME=fuzz``.

Usage: python -m tools.campaigns.fuzzing.fuzzer CHECK …, followed by libFuzzer's own options and
folders.
"""

import logging
import sys

import atheris

# Instrument these imports, so that the fuzzer can measure their coverage.
with atheris.instrument_imports(
    include=[
        "millstream.transport",
        "millstream.record",
        "millstream_server",
        "hpack",
        "h11",
        "jwt",
    ]
):
    from tools.campaigns.fuzzing.fuzzed import CHECKS

if __name__ == "__main__":
    logging.disable(logging.CRITICAL)  # The transport would log every invalid input.
    atheris.Setup([sys.argv[0], *sys.argv[2:]], CHECKS[sys.argv[1]])
    atheris.Fuzz()
