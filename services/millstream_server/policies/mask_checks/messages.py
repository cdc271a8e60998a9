"""The messages between a broker and the worker that compares lines before and after a mask."""

from msgspec import Struct

from millstream_server.policies.records import PlainRecord

WORKER_MODULE = "millstream_server.policies.mask_checks.worker"


class Comparison(Struct, frozen=True):
    """Lines of one topic. The result lists the fields of a parser that the mask would break."""

    topic: str
    #: ``ParserSet.encoded``.
    parsers: bytes
    parser_name: str
    #: Each line before and after the mask.
    lines: list[tuple[PlainRecord, PlainRecord]]
