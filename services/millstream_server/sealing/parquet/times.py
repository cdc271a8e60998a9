"""Finds and checks the periods of a row group."""

import numpy as np

from millstream_server.logs.columns.buffers import Numbers
from millstream_server.storage.model.periods import GAP_MS_MIN, Periods, merged


def separate_periods(sort_ms: Numbers) -> Periods:
    """Return the periods of some rows, or none if their times have no long gap."""
    if int(sort_ms.max()) - int(sort_ms.min()) < GAP_MS_MIN:
        return ()
    ordered = np.sort(sort_ms)
    # The difference of two times may overflow.
    lasts = np.flatnonzero(np.diff(ordered.view(np.uint64)) >= GAP_MS_MIN)
    starts_ms = ordered[np.append(0, lasts + 1)].tolist()
    ends_ms = ordered[np.append(lasts, -1)].tolist()
    return merged(zip(starts_ms, ends_ms, strict=True)) if len(lasts) else ()


def covers(periods: Periods, sort_ms: Numbers) -> bool:
    """Return True if each time is in one of the periods."""
    inside = [(first_ms <= sort_ms) & (sort_ms <= last_ms) for first_ms, last_ms in periods]
    return bool(np.any(inside, axis=0).all())
