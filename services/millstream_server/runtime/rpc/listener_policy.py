"""The settings of a listener that apply to each of its callers. This module does no I/O."""

from typing import Literal

from msgspec import Struct

AuthenticationMode = Literal["off", "optional", "required"]


class ListenerPolicy(Struct, frozen=True):
    """``NodeConfig`` describes the settings."""

    #: Selects the addresses that the caller receives. Empty for the node's first listener, even if
    #: the settings name it. A connection to any other listener never counts as a node.
    name: str = ""
    authentication_mode: AuthenticationMode = "off"
    has_tls: bool = False
    plaintext_credentials_allowed: bool = False


#: A first listener with the default settings.
DEFAULT_LISTENER = ListenerPolicy()
