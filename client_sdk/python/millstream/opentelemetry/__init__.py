"""Traces records and jobs with OpenTelemetry. This needs the extra ``opentelemetry``.

``opentelemetry-instrument`` finds the instrumentor by itself. Without that command, call::

    from millstream.opentelemetry import MillstreamInstrumentor

    MillstreamInstrumentor().instrument()

A send gets a ``producer`` span, whose context travels in the record's headers. Each attempt of a
job gets a ``consumer`` span as its child, and so does each record in a loop over a consumer or a
transaction's input, or in a ``process`` call.
That span is current while the application handles the job or the record. An exception fails it if
it leaves the handler of ``process``, or the ``with`` block around the loop. A poll that returns
records gets one span with links to their producers' spans.
"""

from millstream.opentelemetry._instrumentor import MillstreamInstrumentor
from millstream.opentelemetry._processing import processing

__all__ = ["MillstreamInstrumentor", "processing"]
