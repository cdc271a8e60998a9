"""Buckets work without settings although they throttle, lock objects or lack optional requests."""

import pytest

from millstream_server.archive.store import interface
from millstream_server.archive.store.bucket_clients import SINGLE_REQUEST_BYTES_MAX
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.opening import open_store, probe
from tests.fakes.small_s3 import Rejection, SmallS3

SLOW_DOWN = Rejection(503, "SlowDown")
# obstore makes three attempts by itself.
MORE_THAN_OBSTORE_RETRIES = 4


@pytest.fixture
def s3():
    with SmallS3() as server:
        yield server


@pytest.fixture
async def store(s3, monkeypatch):
    monkeypatch.setattr(interface, "_FIRST_PAUSE_MS", 1)
    store = s3.bucket.open(patience_ms=interface.COMMAND_PATIENCE_MS)
    yield store
    await store.close()


def throttle(s3, applies):
    rejections = iter([SLOW_DOWN] * MORE_THAN_OBSTORE_RETRIES)
    s3.reject = lambda request: next(rejections, None) if applies(request) else None


def has_checksum(request):
    return any(name.startswith("x-amz-checksum-") for name in request.headers)


async def cause_of(call):
    with pytest.raises(StoreError) as caught:
        await call
    return caught.value.cause


@pytest.mark.parametrize("method", ["PUT", "HEAD", "GET", "POST"])
async def test_every_request_waits_for_a_busy_server(s3, store, method):
    throttle(s3, lambda request: request.method == method)
    [stored] = await store.upload("a", [b"content"])
    assert (stored.size, await store.get("a")) == (7, b"content")
    assert await store.delete(["a"]) == {}
    assert not s3.objects


async def test_a_throttled_listing_continues_after_its_last_key(s3, store):
    s3.objects = {f"a/{number:04d}": b"" for number in range(1500)}
    throttle(s3, lambda request: "continuation-token" in request.query)
    assert [listed.key async for listed in store.objects("a")] == list(s3.objects)


async def test_a_server_that_stays_busy_is_named(s3):
    s3.reject = lambda _: SLOW_DOWN
    store = s3.bucket.open(patience_ms=0)
    assert await cause_of(store.get("a")) is StoreErrorCause.BUSY
    await store.close()


async def test_uploads_get_checksums_once_object_lock_demands_them(s3, store):
    s3.reject = lambda request: None if has_checksum(request) else Rejection(400, "InvalidRequest")
    await store.put("a", b"1")
    await store.put("b", b"2")
    assert s3.objects == {"a": b"1", "b": b"2"}
    assert list(map(has_checksum, s3.requests)) == [False, True, True]


async def test_a_workaround_that_did_not_help_is_not_kept(s3, store):
    s3.reject = lambda _: Rejection(400, "InvalidRequest")
    assert await cause_of(store.put("a", b"x")) is StoreErrorCause.FAILED
    s3.reject = lambda request: Rejection(400, "InvalidArgument") if has_checksum(request) else None
    await store.put("a", b"x")


@pytest.mark.parametrize(
    "rejection",
    [
        Rejection(400, "NotImplemented"),
        Rejection(400, "MalformedXML"),
        Rejection(404, "NoSuchKey"),
        Rejection(404, "NotFound"),
        Rejection(405, ""),
        Rejection(501, "NotImplemented"),
    ],
    ids=lambda rejection: f"{rejection.status}{rejection.code}",
)
async def test_objects_are_deleted_singly_without_bulk_deletion(s3, store, rejection):
    s3.objects = dict.fromkeys("abc", b"")
    s3.reject = lambda request: rejection if request.method == "POST" else None
    assert await store.delete(["a", "b"]) == {}
    s3.requests.clear()
    assert await store.delete(["c"]) == {}
    assert (s3.objects, [request.method for request in s3.requests]) == ({}, ["DELETE"])


async def test_a_large_object_is_one_request_without_multipart_uploads(s3, store):
    data = bytes(SINGLE_REQUEST_BYTES_MAX) + b"end"
    await store.upload("a", [data])
    assert s3.objects["a"] == data


@pytest.mark.parametrize(
    "rejection",
    [
        Rejection(403, "AccessDenied", "Access Denied because object protected by object lock."),
        Rejection(400, "InvalidRequest", "Object is WORM protected and cannot be overwritten"),
        Rejection(403, "RetentionPolicyNotMet"),
    ],
    ids=lambda rejection: rejection.code,
)
async def test_a_locked_object_is_reported_and_does_not_fail_the_probe(s3, store, rejection):
    def reject(request):
        is_deletion = request.method in ("POST", "DELETE")
        return rejection if is_deletion and "locked" in f"{request.key}{request.body}" else None

    s3.reject = reject
    s3.objects["free"] = b""
    await probe(store, "a/locked")
    errors = await store.delete(["a/locked", "free"])
    assert {key: error.cause for key, error in errors.items()} == {
        "a/locked": StoreErrorCause.LOCKED
    }
    assert list(s3.objects) == ["a/locked"]


async def test_a_cold_object_is_remembered_until_it_is_read(s3, store):
    s3.objects["a"] = b"x"
    s3.reject = lambda _: Rejection(403, "InvalidObjectState")
    assert await cause_of(store.get_range("a", 0, 1)) is StoreErrorCause.COLD
    assert store.cold_keys == {"a"}
    s3.reject = lambda _: None
    await store.get("a")
    assert not store.cold_keys


async def test_a_renewed_credentials_file_is_read_when_the_old_keys_expire(s3, tmp_path):
    path = tmp_path / "credentials"

    def accept_only(key):
        def reject(request):
            is_valid = f"Credential={key}/" in request.headers["authorization"]
            return None if is_valid else Rejection(400, "ExpiredToken", f"secret-{key}")

        s3.reject = reject

    def write(key):
        path.write_text(f"[default]\naws_access_key_id={key}\naws_secret_access_key=secret-{key}\n")

    write("first")
    environment = {"AWS_SHARED_CREDENTIALS_FILE": str(path)}
    store = open_store(s3.bucket.url, endpoint=s3.bucket.endpoint, environment=environment)
    await store.put("a/b", b"x")
    accept_only("second")
    for half_written in ("[default]\naws_access_key_id=second\n", "[def"):
        path.write_text(half_written)
        assert await cause_of(store.get("a/b")) is StoreErrorCause.CREDENTIALS
    write("second")
    assert await store.size("a/b") == 1
    write("third")
    accept_only("third")
    assert [listed.key async for listed in store.objects("a")] == ["a/b"]
    await store.close()
