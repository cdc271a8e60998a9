"""A bucket's failures, against a real S3 server."""

import asyncio
import socket
import ssl
import threading
from dataclasses import replace

import pytest
import trustme

from millstream_server.archive.store.bucket_clients import SINGLE_REQUEST_BYTES_MAX
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.interface import FilePart
from millstream_server.archive.store.opening import probe
from tests.fakes.store_proxy import StoreProxy, error_response, response
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

LARGE = bytes(SINGLE_REQUEST_BYTES_MAX + 1)


@pytest.fixture
def proxy(s3_server):
    with StoreProxy(s3_server.endpoint) as proxy:
        yield proxy


@pytest.fixture
async def store(s3_bucket, proxy):
    store = s3_bucket.through(proxy).open()
    yield store
    await store.close()


async def error_of(call):
    with pytest.raises(StoreError) as caught:
        await call
    return caught.value


@pytest.mark.parametrize(
    ("mistake", "cause", "text"),
    [
        ({"name": "absent"}, StoreErrorCause.MISSING_BUCKET, "the bucket does not exist"),
        ({"access_key": "other"}, StoreErrorCause.CREDENTIALS, "InvalidAccessKeyId"),
        ({"secret_key": "other"}, StoreErrorCause.CREDENTIALS, "SignatureDoesNotMatch"),
        ({"region": "eu-west-1"}, StoreErrorCause.WRONG_REGION, "expecting 'us-east-1'"),
    ],
)
async def test_a_mistake_in_the_settings_is_named(s3_bucket, mistake, cause, text):
    store = replace(s3_bucket, **mistake).open()
    for error in (await error_of(probe(store, "a/b")), await error_of(store.get("a"))):
        assert error.cause is cause
        assert text in str(error)
    assert list(await store.delete(["a"])) == ["a"]
    await store.close()


async def test_only_a_small_object_is_uploaded_without_a_thread(store):
    before = set(threading.enumerate())

    def has_new_thread():
        return any(each.name == "archive-upload" for each in set(threading.enumerate()) - before)

    await store.put("small", b"manifest")
    assert await store.get("small") == b"manifest"
    assert not has_new_thread()
    await store.put("larger", bytes(1024 * 1024))
    assert has_new_thread()


async def test_a_closed_port_is_unreachable(s3_bucket):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        error = await error_of(s3_bucket.open(endpoint=f"http://{address}").get("a"))
    assert f"{address} is unreachable" in str(error)


async def test_https_to_a_plaintext_server_is_named(s3_bucket):
    store = s3_bucket.open(endpoint=s3_bucket.endpoint.replace("http", "https"))
    assert "must begin with http://" in str(await error_of(store.get("a")))


async def test_a_private_ca_is_trusted_only_through_ssl_cert_file(s3_bucket, tmp_path, monkeypatch):
    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(error_response(404, "NoSuchKey"))
        writer.close()

    ca, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert("127.0.0.1").configure_cert(context)
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        port = server.sockets[0].getsockname()[1]
        bucket = replace(s3_bucket, endpoint=f"https://127.0.0.1:{port}")
        assert (await error_of(bucket.open().get("a"))).cause is StoreErrorCause.UNTRUSTED
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert (await error_of(bucket.open().get("a"))).cause is StoreErrorCause.MISSING_OBJECT


@pytest.mark.parametrize(
    ("injected", "cause"),
    [
        (error_response(301, "PermanentRedirect"), StoreErrorCause.WRONG_REGION),
        (error_response(403, "AccessDenied"), StoreErrorCause.DENIED),
        (error_response(403, "RequestTimeTooSkewed"), StoreErrorCause.WRONG_CLOCK),
        (error_response(507, "XMinioStorageFull"), StoreErrorCause.FULL),
        (response(404, "<html>no backend</html>"), StoreErrorCause.UNREACHABLE),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
async def test_a_response_is_reported_with_its_cause(store, proxy, injected, cause):
    proxy.intercept = lambda _line, _body: injected
    assert (await error_of(store.get("a"))).cause is cause
    assert (await store.delete(["a"]))["a"].cause is cause


async def test_an_error_omits_the_secrets_that_the_server_repeats(store, proxy, s3_bucket):
    body = f"<Code>InvalidToken</Code><Message>{s3_bucket.secret_key}</Message><Token>t0k</Token>"
    proxy.intercept = lambda _line, _body: response(400, body)
    assert str(await error_of(store.get("a"))) == (
        f"cannot read {s3_bucket.url}/a: the server rejected the credentials (InvalidToken: ***)"
    )


async def test_a_request_without_a_response_ends_at_its_deadline(s3_bucket, proxy):
    proxy.delay_ms = 3_600_000
    store = s3_bucket.through(proxy).open(timeout_ms=50)
    assert (await error_of(store.get("a"))).cause in (
        StoreErrorCause.TIMEOUT,
        StoreErrorCause.UNREACHABLE,
    )
    assert store.counters.failures["get"] == 1


async def test_a_write_whose_response_was_lost_can_be_retried(store, proxy, s3_bucket):
    proxy.lose_response = 1
    assert (await error_of(store.put("a", b"x"))).cause is StoreErrorCause.UNREACHABLE
    assert s3_bucket.keys() == ["a"]
    proxy.lose_response = 0
    await store.put("a", b"x")


@pytest.mark.parametrize("data", [b"small", LARGE], ids=["single", "multipart"])
async def test_an_upload_that_is_corrupted_in_transit_leaves_nothing(
    store, proxy, s3_server, s3_bucket, data
):
    def corrupt_last_part(line, body):
        if line.startswith("PUT") and len(body) < 10:
            body[0] ^= 1

    before = s3_server.unfinished_uploads()
    proxy.intercept = corrupt_last_part
    assert (await error_of(store.upload("a", [data]))).cause is StoreErrorCause.FAILED
    assert s3_bucket.keys() == []
    assert s3_server.unfinished_uploads() <= before


async def test_an_object_with_an_unexpected_etag_is_read_back(store, proxy, s3_bucket):
    await store.put("a", b"stored")
    ignored = b'HTTP/1.1 200 OK\r\nETag: "x"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'
    proxy.intercept = lambda line, _body: ignored if line.startswith("PUT") else None
    await store.put("a", b"stored")
    assert "stored other bytes" in str(await error_of(store.put("a", b"wanted")))
    assert s3_bucket.keys() == []


async def test_a_cancelled_multipart_upload_is_aborted(store, s3_server, s3_bucket):
    resumed = threading.Event()

    class SlowFile:
        def read(self, _position, length):
            resumed.wait(LIMIT_S)
            return bytes(length)

    before = s3_server.unfinished_uploads()
    upload = asyncio.create_task(store.upload("a", [FilePart(SlowFile(), len(LARGE))]))
    await until(lambda: s3_server.unfinished_uploads() - before)
    upload.cancel()
    await asyncio.wait([upload])
    resumed.set()
    await until(lambda: s3_server.unfinished_uploads() <= before)
    assert s3_bucket.keys() == []


async def test_the_counters_agree_with_the_requests_of_a_multipart_upload(store, proxy):
    await store.upload("a", [LARGE])
    assert proxy.requests == {"POST": 2, "PUT": 3, "HEAD": 1}
    assert sum(store.counters.requests.values()) == 6


async def test_a_deletion_that_fails_in_part_names_the_remaining_objects(store, proxy, s3_bucket):
    for key in ("a", "locked", "z"):
        await store.put(key, b"x")
    denial = response(
        200,
        "<DeleteResult><Error><Key>locked</Key><Code>AccessDenied</Code><Message>No</Message>"
        "</Error></DeleteResult>",
    )
    proxy.intercept = lambda line, body: denial if "locked" in f"{line}{body}" else None
    errors = await store.delete(["a", "locked", "z"])
    assert {key: error.cause for key, error in errors.items()} == {"locked": StoreErrorCause.DENIED}
    assert s3_bucket.keys() == ["locked"]
