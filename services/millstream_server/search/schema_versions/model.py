"""The result of comparing the versions of a schema."""

from msgspec import Struct

#: In a path, it stands for any key of a map.
ANY_KEY = "*"


class FieldChange(Struct, frozen=True):
    """A field that has several names, or that some versions lack although it has a default."""

    #: Its paths in all versions, beginning with the newest.
    names: tuple[str, ...]
    #: The texts of its default, if a version lacks the field. An array has one for each element.
    default: tuple[str, ...] = ()
