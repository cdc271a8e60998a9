"""The settings of a node: their definitions, sources and checks."""

from millstream_server.node.config.model import NodeConfig

__all__ = ["NodeConfig"]
