"""Blocks in which some records are events, although they look like log lines."""

import numpy as np

from millstream_server.logs.columns.buffers import binary_array
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS


class MixedRecords:
    """Like ``Records``, but half of them, or all, were decoded with a schema."""

    def __init__(self, random, records, parsers=NO_PARSERS):
        self.values = records.values
        self.headers = records.headers or [()] * len(self.values)
        self.parsers = parsers
        share = random.choice((0.5, 0.5, 1))
        self.is_event = [random.random() < share for _ in self.values]

    def line(self, row, topic="", key=None):
        value, headers = self.values[row], self.headers[row]
        return ParsedLine(topic, key, value, headers, self.parsers, self.is_event[row])

    def lines(self):
        return list(map(self.line, range(len(self.values))))

    def parsed(self):
        values, headers = binary_array(self.values), HeaderSets.of(self.headers)
        return ParsedLines(RawLines(values, headers, self.parsers, np.array(self.is_event)))
