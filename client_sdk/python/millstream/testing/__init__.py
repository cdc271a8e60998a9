"""In-process clusters for testing programs that use Millstream.

::

    from millstream.testing import Cluster

    with Cluster() as cluster:
        ...  # clients with bootstrap_servers=cluster.bootstrap_servers

With pytest, use the ``millstream_cluster`` fixture, and pass arguments to it with
``@pytest.mark.millstream(brokers=3)``. Requires ``pip install 'millstream[server]'``.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from millstream_server.testing import Cluster

__all__ = ["Cluster"]


def __getattr__(name: str) -> Any:
    """Import the server on first use: pytest imports this package in every run."""
    if name != "Cluster":
        raise AttributeError(f"module 'millstream.testing' has no attribute {name!r}")
    try:
        from millstream_server import testing
    except ImportError as error:
        raise ImportError(
            f"millstream.testing needs {error.name}: pip install 'millstream[server]'"
        ) from None
    return testing.Cluster
