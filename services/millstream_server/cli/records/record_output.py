"""Writes batches of records to stdout."""

import codecs
import errno
from collections.abc import Iterable

from millstream_server.cli.invocation.output import Output
from millstream_server.cli.records.record_columns import RecordColumns
from millstream_server.cli.records.record_format import JsonFormat, RecordFormat


class RecordWriter:
    """Writes records with a template, or as JSON lines if the output format is not a table."""

    def __init__(self, output: Output, template: RecordFormat) -> None:
        self._output = output
        self.format = template if output.for_people else JsonFormat()
        # JSON is text, so it is written in the encoding of stdout.
        self._recodes = (
            not output.for_people and codecs.lookup(output.stdout.encoding).name != "utf-8"
        )

    def write(self, batches: Iterable[RecordColumns]) -> None:
        """Write the records and flush, so that a pipe gets them immediately."""
        data = b"".join([self.format.render(batch) for batch in batches])
        if self._recodes:
            self._output.stdout.write(data.decode())
        else:
            self._write_bytes(memoryview(data))
        self._output.stdout.flush()

    def _write_bytes(self, data: memoryview) -> None:
        # With PYTHONUNBUFFERED, the stream may write only a part, for example at Ctrl-Z.
        while data:
            written = self._output.bytes.write(data)
            if not written:
                raise BlockingIOError(errno.EAGAIN, "stdout is full, and is in non-blocking mode")
            data = data[written:]
