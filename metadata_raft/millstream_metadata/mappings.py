"""Changes the mappings of an image without modifying them."""

from collections.abc import Mapping, Sequence
from typing import TypeVar

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


def updated(
    items: Mapping[_Key, _Value], removed: Sequence[_Key], added: Mapping[_Key, _Value]
) -> Mapping[_Key, _Value]:
    """Return the items after the removals and then the additions, or ``items`` without either."""
    if not removed and not added:
        return items
    result = dict(items)
    for key in removed:
        result.pop(key, None)
    result.update(added)
    return result
