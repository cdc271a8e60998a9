"""Recognizes the spellings of one value, such as ``Kim`` and ``kim``."""

from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.lists import containing, objects_of
from millstream_server.logs.formats.folding import fold
from millstream_server.search.results.fields.pruning import identity


def identities(labels: Sequence[str]) -> list[str]:
    """Return ``identity`` for each label. Most labels only need folding, which takes one call."""
    plain = objects_of(labels, len(labels))
    special = np.flatnonzero(containing(labels, "…\n"))
    plain[special] = ""
    folded = fold("\n".join(["", *plain.tolist(), ""]))
    results = folded.split("\n")[1:-1]
    for index in special.tolist():
        results[index] = identity(labels[index])
    return results
