"""An invalid destination gets an error that explains the mistake and quotes no secret."""

import pytest

from millstream.v1.alert_service_pb2 import AlertDestination
from millstream_metadata.catalog import StoredDestination
from millstream_protocol.errors import ServiceError
from millstream_server.alerts.serving.destination_validation import check_destination

MAIL = {"recipients": ["ann@example.com"], "sender": "alerts@example.com"}


def check(kind, url, **settings):
    message = AlertDestination(kind=f"ALERT_DESTINATION_KIND_{kind.upper()}", url=url, **settings)
    check_destination(StoredDestination.of(message))


@pytest.mark.parametrize(
    ("kind", "url", "settings", "error"),
    [
        ("webhook", "s3cret", {}, "must begin with http://"),
        ("webhook", "ftp://s3cret", {}, "must begin with http://"),
        ("webhook", "http:///s3cret", {}, "valid host"),
        ("webhook", "http://a:s3cret", {}, "valid host"),
        ("webhook", "http://[s3cret", {}, "valid host"),
        ("webhook", "http://a..b/s3cret", {}, "valid host"),
        ("webhook", "http://a/s3cret\n", {}, "visible ASCII"),
        ("slack", "http://a", {"headers": {"A": "s3cret"}}, "slack has no headers"),
        ("teams", "http://a", MAIL, "teams has no recipients"),
        ("pagerduty", "s3cret", {}, "integration key of 32"),
        ("pagerduty", "https://a.invalid/s3cret", {}, "integration key of 32"),
        ("email", "https://a/s3cret", MAIL, "must begin with smtp://"),
        ("email", "smtp://a:s3cret/x@b", MAIL, "percent-encode"),
        ("email", "smtp://s3cret@b", MAIL, "both a user and a password"),
        ("email", "smtp://a:s3cret%0A@b", MAIL, "printable ASCII"),
        ("email", "smtp://a:s3cret@b?tls=off", MAIL, "only with TLS"),
        ("email", "smtps://b?tls=off", MAIL, "must end after the port"),
        ("email", "smtp://b", {"sender": "a@b"}, "1 to 50 recipients"),
        ("email", "smtp://b", {"recipients": ["a@b"]}, "needs a sender"),
        ("email", "smtp://b", MAIL | {"sender": "a@b\nBcc: c@d"}, "the sender must be one"),
        ("email", "smtp://b", MAIL | {"recipients": ["a@b", "c@d,e@f"]}, "recipient number 2"),
    ],
)
def test_a_mistake_is_explained_without_the_secrets(kind, url, settings, error):
    with pytest.raises(ServiceError, match=error) as failure:
        check(kind, url, **settings)
    assert "s3cret" not in str(failure.value)


@pytest.mark.parametrize("url", ["https://u:p@a.invalid./x?y=1", "http://[::1]:1", "http://a_b"])
def test_credentials_addresses_and_container_names_are_valid_in_a_url(url):
    check("webhook", url)
