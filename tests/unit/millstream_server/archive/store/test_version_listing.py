"""Only the versions that were replaced by the end of an erasure can have its records."""

import pytest

from millstream_server.archive.store.interface import ObjectHistory
from millstream_server.archive.store.location import parse_url
from millstream_server.archive.store.version_listing import UnsupportedListingError, VersionListing


class ScriptedListing(VersionListing):
    def __init__(self, *responses):
        super().__init__(parse_url("s3://bucket/ar"), {"region": "test"})
        self.responses = list(responses)
        self.queries = []

    def send(self, method, path, query):
        self.queries.append(query)
        return self.responses.pop(0).encode()


def entry(key, second, *, kind="Version", is_latest=False):
    return (
        f"<{kind}><Key>{key}</Key><IsLatest>{str(is_latest).lower()}</IsLatest>"
        f"<LastModified>1970-01-01T00:00:{second:02}.500Z</LastModified></{kind}>"
    )


def page(*entries, next_key=""):
    more = f"<IsTruncated>true</IsTruncated><NextKeyMarker>{next_key}</NextKeyMarker>"
    content = "".join(entries) + (more if next_key else "")
    return f'<ListVersionsResult xmlns="urn:s3">{content}</ListVersionsResult>'


@pytest.mark.parametrize(("until_ms", "expected"), [(19_999, False), (20_000, True)])
def test_a_version_counts_from_its_deletion_even_across_pages(until_ms, expected):
    marker = entry("b", 20, kind="DeleteMarker", is_latest=True)
    first = page(entry("a", 1, is_latest=True), marker, next_key="b")
    listing = ScriptedListing(first, page(entry("b", 2)))
    assert listing.has_old_version("data", until_ms) == expected
    assert listing.queries[1] == {"versions": "", "prefix": "ar/data/", "key-marker": "b"}


def test_a_history_shows_whether_an_object_is_current_and_when_it_was_deleted():
    marker = entry("ar/b", 20, kind="DeleteMarker", is_latest=True)
    listing = ScriptedListing(page(entry("ar/a", 1, is_latest=True), marker, entry("ar/b", 2)))
    expected = [ObjectHistory("a", True, None), ObjectHistory("b", False, 20_500)]
    assert list(listing.histories("data")) == expected


def test_delete_markers_have_no_records():
    markers = entry("a", 2, kind="DeleteMarker", is_latest=True), entry("a", 1, kind="DeleteMarker")
    assert not ScriptedListing(page(*markers)).has_old_version("data", 9_000)


def test_a_response_that_is_no_complete_listing_gives_no_verdict():
    with pytest.raises(UnsupportedListingError):
        ScriptedListing("<ListBucketResult/>").has_old_version("data", 0)
    with pytest.raises(ValueError, match="does not advance"):
        ScriptedListing(page(next_key="a"), page(next_key="a")).has_old_version("data", 0)


@pytest.mark.parametrize(
    ("content", "expected"), [("", True), ("<Status>Suspended</Status>", False)]
)
def test_a_bucket_with_suspended_versioning_may_have_old_versions(content, expected):
    listing = ScriptedListing(f"<VersioningConfiguration>{content}</VersioningConfiguration>")
    assert listing.was_never_versioned() == expected
