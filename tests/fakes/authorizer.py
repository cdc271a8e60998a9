"""The authorizer of a broker that runs without a node."""

from prometheus_client import CollectorRegistry

from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.authorization.authorizer import Authorizer
from millstream_server.security.config import SecurityConfig


def open_authorizer(plane: MetadataPlane) -> Authorizer:
    """Return an authorizer that permits everything."""
    audit = SecurityAudit(CollectorRegistry())
    return Authorizer(SecurityConfig(decoy_key=b""), plane, FreshImages(plane), audit)
