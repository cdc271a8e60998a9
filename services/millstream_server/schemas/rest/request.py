"""Reads the path, the parameters and the body of a REST request. This module does no I/O."""

import re
from collections.abc import Generator, Mapping
from typing import Any
from urllib.parse import parse_qs, unquote_to_bytes
from uuid import UUID

import msgspec
from google.protobuf.message import Message

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.web.json_messages import JSON_BYTES_MAX
from millstream_server.schemas.registry.errors import Failure
from millstream_server.schemas.registry.limits import NUMBER_MAX
from millstream_server.schemas.registry.versions import LATEST
from millstream_server.schemas.rest import errors

#: The translation of one request. It yields the requests of its calls, receives their responses or
#: CallFailed, and returns the JSON value of the result. It raises ServiceError for an invalid
#: request.
Steps = Generator[Message, Any, object]

_INTEGER = re.compile(r"-?[0-9]{1,18}")
_DEFAULT_CONTEXT = ":.:"
_ALL_CONTEXTS = ":*:"
_CONTEXT = re.compile(r":\.[^:]+(:|$)")


class RestRequest:
    """Every method raises ServiceError if its part of the request is invalid."""

    def __init__(self, segments: Mapping[str, str], query: str, body: bytes) -> None:
        """``segments`` are the variable parts of the path, still percent-encoded."""
        self._segments = segments
        self._parameters = parse_qs(query, keep_blank_values=True)
        self._body = body

    def subject(self) -> str:
        """Return the subject in the path."""
        if subject := self.scope():
            return subject
        raise Failure.INVALID_SUBJECT.error("the subject's name is empty")

    def scope(self) -> str:
        """Return the subject to which settings apply, or an empty text for the whole registry."""
        encoded = self._segments.get("subject", "").encode("latin-1")
        try:
            return without_context(unquote_to_bytes(encoded).decode())
        except UnicodeDecodeError:
            problem = "the subject's name must be percent-encoded UTF-8"
            raise Failure.INVALID_SUBJECT.error(problem) from None

    def version(self) -> int | None:
        """Return the version in the path, or None if the path has none."""
        text = self._segments.get("version")
        if text is None:
            return None
        if text.lower() in ("latest", "-1"):
            return LATEST
        if _INTEGER.fullmatch(text) and 1 <= int(text) <= NUMBER_MAX:
            return int(text)
        problem = f'use a number from 1 to {NUMBER_MAX} or "latest", not {text!r}'
        raise Failure.INVALID_VERSION.error(problem)

    def schema_id(self) -> int:
        """Return the id in the path."""
        # The parameter only selects the context in which to look for the id.
        without_context(self.text("subject"))
        text = self._segments["id"]
        if _INTEGER.fullmatch(text) and 0 <= int(text) <= NUMBER_MAX:
            return int(text)
        raise Failure.UNKNOWN_SCHEMA.error(f"no schema has the id {text!r}")

    def guid(self) -> bytes:
        """Return the GUID in the path."""
        text = self._segments["guid"]
        try:
            return UUID(text).bytes
        except ValueError:
            raise Failure.UNKNOWN_SCHEMA.error(f"no schema has the GUID {text!r}") from None

    def texts(self, name: str) -> list[str]:
        """Return all values of a parameter."""
        return self._parameters.get(name, [])

    def text(self, name: str) -> str:
        """Return the first value of a parameter, or an empty text."""
        return next(iter(self.texts(name)), "")

    def flag(self, name: str) -> bool:
        """Return True if a parameter is ``true``. Python's client sends ``True``."""
        return self.text(name).lower() == "true"

    def wants_only_deleted(self) -> bool:
        """Return True if a listing must omit everything but soft deletes. Python's client uses
        the second spelling."""
        return self.flag("deletedOnly") or self.flag("deleted_only")

    def wants_serialized(self) -> bool:
        """Return True if a Protobuf schema must be returned as a descriptor."""
        wanted = self.text("format").lower()
        if wanted not in ("", "default", "serialized"):
            raise errors.missing_feature(f"format={wanted}. The only other format is serialized")
        return wanted == "serialized"

    def subject_prefix(self) -> str:
        """Return the text with which the listed subjects must begin."""
        return without_context(self.text("subjectPrefix").removeprefix(_ALL_CONTEXTS))

    def window(self) -> slice:
        """Return the part of a list that ``offset`` and ``limit`` select. A limit below 1 selects
        the whole rest."""
        offset = max(self._integer("offset"), 0)
        limit = self._integer("limit")
        return slice(offset, offset + limit if limit > 0 else None)

    def body[Body](self, kind: type[Body]) -> Body:
        """Decode the JSON body."""
        if len(self._body) > JSON_BYTES_MAX:
            problem = f"the body has {len(self._body)} bytes, but the limit is {JSON_BYTES_MAX}"
            raise ServiceError(Reason.REQUEST_TOO_LARGE, problem)
        try:
            return msgspec.json.decode(self._body, type=kind, strict=False)
        except msgspec.ValidationError as error:
            raise errors.rest_error(errors.WRONG_FIELD, f"the body is invalid: {error}") from None
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            problem = f"the body must be a JSON object in UTF-8: {error}"
            raise errors.rest_error(errors.MALFORMED_JSON, problem) from None

    def _integer(self, name: str) -> int:
        text = self.text(name) or "0"
        if not _INTEGER.fullmatch(text):
            raise errors.rest_error(errors.WRONG_FIELD, f"{name} must be an integer, not {text!r}")
        return int(text)


def without_context(subject: str) -> str:
    """Remove the name of the default context from a subject. Raises ServiceError if the subject is
    in another context, where its id would have another meaning."""
    if _CONTEXT.match(subject) or subject.startswith(_ALL_CONTEXTS):
        raise errors.missing_feature(f"contexts, which the subject {subject!r} uses")
    return subject.removeprefix(_DEFAULT_CONTEXT)
