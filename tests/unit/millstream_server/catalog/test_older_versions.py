"""Before an upgrade is complete, the catalog returns the same errors as version 0.5.0."""

import pytest

from millstream import Admin, UnknownResourceError, UnsupportedError
from millstream.testing import Cluster
from tests.catalog_kinds import KINDS
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("version", "unsupported"), [(6, set(KINDS)), (10, {"parser", "policy"}), (13, set())]
)
def test_deleting_a_missing_item_raises_the_released_error(version, unsupported):
    with (
        Cluster(metadata_version_max=version) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        wait_until(lambda: admin.describe_quorum().metadata_version == version)
        for noun, kind in KINDS.items():
            with pytest.raises(UnsupportedError if noun in unsupported else UnknownResourceError):
                kind.delete(admin, "missing")
