"""Changes the mappings of an image without modifying them."""

from collections.abc import Mapping, Sequence


def updated[Key, Value](
    items: Mapping[Key, Value], removed: Sequence[Key], added: Mapping[Key, Value]
) -> Mapping[Key, Value]:
    """Return the items after the removals and then the additions, or ``items`` without either."""
    if not removed and not added:
        return items
    result = dict(items)
    for key in removed:
        result.pop(key, None)
    result.update(added)
    return result
