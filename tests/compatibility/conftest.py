"""The source of a release, for the tests that run it beside this tree."""

import pytest

from tests.cluster.released import unpack_release
from tests.releases import RELEASES


@pytest.fixture(scope="session")
def release_0_6(tmp_path_factory):
    """The path of the source of 0.6.0."""
    source = unpack_release(tmp_path_factory.mktemp("release"), RELEASES["0.6.0"])
    # A node reports the version of its installed package, which would be that of this tree.
    package = source / "services/millstream-0.6.0.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: millstream\nVersion: 0.6.0\n")
    return source
