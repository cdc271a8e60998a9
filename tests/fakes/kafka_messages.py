"""Random messages of Kafka's protocol, each as kio's object and as ours."""

import datetime
import importlib
import struct
import uuid

from kio.schema.errors import ErrorCode

from tests.kafka.schemas import FIXED, NEWEST_VERSIONS, fields_of

MODULES = {
    name: importlib.import_module(f"millstream_server.kafka.protocol.messages.{name}")
    for name in NEWEST_VERSIONS
}
_WORDS = ("", "a", "logs", "größe", "long" * 40)


class RandomMessages:
    """Generates messages. Strings are chosen from ``words``, and UUIDs from ``ids``."""

    def __init__(self, random, words=_WORDS, ids=(bytes(16), bytes(range(16)))):
        self._random = random
        self._words = words
        self._ids = ids

    def make(self, structure):
        _, _, api, _, side = structure.__module__.split(".")
        theirs, ours = {}, {}
        for field in fields_of(structure):
            if field.tag is not None and (side == "request" or self._random.random() < 0.5):
                continue
            theirs[field.kio_name], ours[field.name] = self._field(field)
            if field.kind == "records" and side == "response" and ours[field.name] is not None:
                ours[field.name] = [ours[field.name][:1], memoryview(ours[field.name])[1:]]
        return structure(**theirs), getattr(MODULES[api], structure.__name__)(**ours)

    def _field(self, field):
        if field.nullable and self._random.random() < 0.3:
            return None, None
        if not field.array:
            return self._one(field)
        pairs = [self._one(field) for _ in range(self._random.choice((0, 1, 1, 2, 3)))]
        ours = [one for _, one in pairs]
        return tuple(one for one, _ in pairs), tuple(ours) if field.kind in FIXED else ours

    def _one(self, field):
        choice = self._random.choice
        match field.kind:
            case None:
                return self.make(field.structure)
            case "uuid":
                value = choice(self._ids)
                return uuid.UUID(bytes=value) if any(value) else None, value
            case "timedelta_i32" | "timedelta_i64":
                value = choice((-1, 0, 5, 20))
                return datetime.timedelta(milliseconds=value), value
            case "datetime_i64":
                time = datetime.datetime.fromtimestamp(7, datetime.UTC), 7000
                # kio rejects -1 for a time that is not optional.
                return choice(((None, -1), time)) if field.optional else time
            case "error_code":
                value = choice(list(ErrorCode))
            case "uint16":
                value = choice((0, 9092, 65535))
            case "float64":
                value = choice((-1.0, 0.0, 0.5, 1024.0, 1e300))
            case "bool":
                value = choice((False, True))
            case "string":
                value = choice(self._words)
            case "bytes" | "records":
                value = self._random.randbytes(choice((0, 1, 126, 127, 300)))
            case _:
                top = 1 << (8 * struct.calcsize(FIXED[field.kind]) - 1)
                value = choice((-top, -3, -2, -1, -1, 0, 0, 0, 1, 1, 2, 4, top - 1))
        return value, value
