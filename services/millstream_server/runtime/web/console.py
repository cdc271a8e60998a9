"""Serves the files of the web console. They hold no data, so they need no credentials."""

import asyncio
from pathlib import Path

from millstream.transport.header_fields import Fields
from millstream.transport.shielding import shield
from millstream_server.runtime.network.addresses import is_loopback
from millstream_server.runtime.rpc.refused_peers import OnRefused
from millstream_server.runtime.transport.exchange import HttpExchange, HttpRequest
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.console_origins import ConsoleOrigins, host_of
from millstream_server.runtime.web.response import respond_text
from millstream_server.runtime.web.static_files import StaticFile, accepts_gzip, read_files

_BUILT_FILES = Path(__file__).with_name("console_files")
# A file is written in parts, so that a client that does not read holds little memory.
_PART_BYTES = 16 * 1024
_SECURITY_FIELDS = (
    (
        b"content-security-policy",
        b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        b"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        b"require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    (b"x-content-type-options", b"nosniff"),
    # With no-referrer, browsers would send the origin "null" with the console's calls.
    (b"referrer-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
)


class Console:
    """Responds to GET and HEAD requests from a table of files, which the first request loads."""

    def __init__(self, origins: ConsoleOrigins, folder: Path = _BUILT_FILES) -> None:
        self.origins = origins
        self._folder = folder
        self._loading: asyncio.Future[dict[bytes, StaticFile] | OSError] | None = None

    async def serve(self, on_refused: OnRefused, context: WebContext) -> None:
        """Send the requested file. An unknown path is not reported to ``on_refused``, because
        browsers request paths such as /favicon.ico on their own."""
        request, exchange = context.request, context.exchange
        authority = authority_of(request)
        fields = self._security_fields(authority)
        if not self.origins.may_load(authority):
            sentence = self.origins.rejection(authority)
            on_refused(request.peer, sentence)
            respond_text(request, exchange, 403, fields, sentence)
            return
        files = await self._files()
        if isinstance(files, OSError):
            on_refused(request.peer, f"the console's files cannot be read: {files}")
            sentence = "The console's files cannot be read: see the broker's log."
            respond_text(request, exchange, 500, fields, sentence)
        elif file := files.get(request.path.partition(b"?")[0]):
            await _send(file, request, exchange, fields)
        else:
            respond_text(
                request, exchange, 404, fields, "There is no such file. The console is at /"
            )

    async def _files(self) -> dict[bytes, StaticFile] | OSError:
        if self._loading is None:
            self._loading = asyncio.get_running_loop().run_in_executor(None, self._read)
        # A client that disconnects must not cancel the loading for the others.
        files = await shield(self._loading)
        if isinstance(files, OSError):
            self._loading = None  # the error may be temporary, such as too many open files
        return files

    def _read(self) -> dict[bytes, StaticFile] | OSError:
        try:
            return read_files(self._folder)
        except OSError as error:
            return error

    def _security_fields(self, authority: str) -> Fields:
        # On other origins, browsers ignore the opener policy and log an error.
        if self.origins.scheme == "https" or is_loopback(host_of(authority)):
            return [*_SECURITY_FIELDS, (b"cross-origin-opener-policy", b"same-origin")]
        return list(_SECURITY_FIELDS)


def authority_of(request: HttpRequest) -> str:
    """Return the host and port to which the client addressed a request; empty if it names none."""
    found = dict(request.fields)
    return found.get(b":authority", found.get(b"host", b"")).decode("latin-1")


async def _send(
    file: StaticFile, request: HttpRequest, exchange: HttpExchange, fields: Fields
) -> None:
    asked = dict(request.fields)
    is_gzipped = accepts_gzip(asked.get(b"accept-encoding", b""))
    chosen = file.gzipped if is_gzipped else file.plain
    fields += [
        (b"etag", chosen.etag),
        # File names stay the same in every release, so browsers must revalidate their copies.
        (b"cache-control", b"no-cache"),
        (b"vary", b"accept-encoding"),
    ]
    if chosen.is_cached(asked.get(b"if-none-match", b"")):
        exchange.respond(304, fields)
        exchange.end(b"")
        return
    fields += [(b"content-type", file.content_type), (b"content-length", b"%d" % len(chosen.body))]
    if is_gzipped:
        fields.append((b"content-encoding", b"gzip"))
    exchange.respond(200, fields)
    if request.method != b"HEAD":
        body = memoryview(chosen.body)
        for start in range(0, len(body), _PART_BYTES):
            await exchange.write(body[start : start + _PART_BYTES])
    exchange.end(b"")
