"""The nanoseconds of many lines."""

import re
from collections.abc import Sequence
from itertools import compress, count

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.line.fine_time import finer_digits, nanos_of


def nanos_column(
    values: Sequence[bytes | None], timestamps_ms: NDArray[np.int64]
) -> NDArray[np.int32]:
    """Return ``nanos_of`` for each record."""
    nanos = np.zeros(len(values), np.int32)
    patterns = map(finer_digits, (timestamps_ms % 1000).tolist())
    found = map(re.Pattern.search, patterns, [value or b"" for value in values])
    rows = list(compress(count(), found))
    nanos[rows] = list(map(nanos_of, map(values.__getitem__, rows), timestamps_ms[rows].tolist()))
    return nanos
