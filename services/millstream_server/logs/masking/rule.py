"""The definition of a mask."""

from msgspec import Struct


class MaskRule(Struct, frozen=True):
    """The values that one policy replaces."""

    #: The name of the policy, which each replacement repeats.
    name: str
    detectors: tuple[str, ...] = ()
    fields: tuple[str, ...] = ()
    regexes: tuple[str, ...] = ()
    #: Empty unless a replacement ends with a hash of the value.
    hash_key: bytes = b""

    def __repr__(self) -> str:
        return f"MaskRule({self.name!r})"
