"""Runs the unit tests that the Go, TypeScript and Java SDKs have in their own folders."""

import pytest

from tests.sdks.languages import LANGUAGES, build, make

pytestmark = pytest.mark.full


@pytest.mark.slow
@pytest.mark.parametrize("language", sorted(set(LANGUAGES) - {"python"}), indirect=True)
def test_the_unit_tests_of_the_sdk_pass(language):
    # The driver needs the same compiled code. Building it first leaves nothing for `make test` to
    # write that other workers read, so the unit tests do not have to hold the build lock.
    build(language, "driver")
    make(language, "test")
