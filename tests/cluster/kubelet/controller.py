"""The decisions of the StatefulSet controller. Pure.

It follows ``updateStatefulSet`` in Kubernetes without the feature MaxUnavailableStatefulSet, which
is the default before 1.37, and gives the weakest guarantees.
"""

from collections.abc import Sequence
from typing import NamedTuple


class PodStatus(NamedTuple):
    """The state of an existing pod, as the controller sees it."""

    is_ready: bool
    is_updated: bool = True
    is_terminating: bool = False


def to_create(pods: Sequence[PodStatus | None], *, parallel: bool) -> list[int]:
    """The ordinals of the missing pods that are created now."""
    return [
        ordinal
        for ordinal, pod in enumerate(pods)
        if pod is None and (parallel or _are_ready(pods[:ordinal]))
    ]


def to_replace(pods: Sequence[PodStatus | None], *, parallel: bool) -> int | None:
    """The ordinal of the pod that an update deletes now. Parallel ignores the lower pods."""
    if parallel or _are_ready(pods):
        for ordinal, pod in reversed(list(enumerate(pods))):
            if pod and not pod.is_updated and not pod.is_terminating:
                return ordinal
            if not _are_ready([pod]):
                break
    return None


def _are_ready(pods: Sequence[PodStatus | None]) -> bool:
    return all(pod and pod.is_ready for pod in pods)
