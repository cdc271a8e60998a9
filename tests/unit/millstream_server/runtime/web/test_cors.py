"""Which origins can be configured."""

import pytest

from millstream_server.node.config import NodeConfig


def origins(text: str) -> tuple[str, ...]:
    return NodeConfig.model_validate({"cors.allowed.origins": text}).cors_allowed_origins


def test_no_origin_is_allowed_by_default() -> None:
    assert NodeConfig().cors_allowed_origins == ()


def test_origins_are_kept_as_browsers_write_them() -> None:
    found = origins("HTTPS://App.example:443, http://[::1]:8000,http://a:443")
    assert found == ("https://app.example", "http://[::1]:8000", "http://a:443")


@pytest.mark.parametrize(
    "text", ["*", "null", "a:80", "http://a/", "https://*.a", "http://a:65536", "http://me@a"]
)
def test_what_is_no_single_origin_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not an origin such as"):
        origins(text)
