"""One label of many lines."""

from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects


class LabelValues(NamedTuple):
    """One label of some lines."""

    #: A text is empty if its line lacks the label.
    texts: Objects
    #: The lines whose label only ``Pipeline.process`` can determine.
    is_unsure: Mask

    @classmethod
    def missing(cls, line_count: int) -> "LabelValues":
        """Return the values of a label that no line has."""
        return cls(np.full(line_count, "", object), np.zeros(line_count, bool))
