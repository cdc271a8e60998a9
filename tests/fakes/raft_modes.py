"""The frequencies of events in a random schedule. Each seed draws its own weights and modes.

Some bugs need several rare events in the same schedule, which independent weights seldom produce. A
mode raises or lowers several weights together. It does not fix the order of the events.
"""

from collections.abc import Callable, Mapping
from math import prod
from random import Random

#: Each mode maps event names to multipliers of their weights.
MODES: tuple[dict[str, float], ...] = (
    {"stand": 4},
    {"reset": 3, "lose": 3},
    {"separate": 3, "join": 2},
    {"calm": 0.25},
    {"compact": 2, "crash_some": 3, "start_some": 2},
    # Connections stay up but some stall, so messages may arrive from an older term.
    {
        "hold": 3,
        "release": 0.2,
        "trickle": 0.1,
        "calm": 4,
        "separate": 0.6,
        "join": 1.5,
        "reset": 0.1,
        "lose": 0.3,
        "compact": 0.1,
        "crash_some": 0.05,
    },
)
MODE_WEIGHTS = (1, 1, 1, 1, 2, 3)


def drawn_weights(chance: Random, events: Mapping[Callable[[], None], float]) -> list[float]:
    """Draw one schedule's event weights from their average weights."""
    modes = chance.choices(MODES, MODE_WEIGHTS, k=chance.randint(0, 2))
    return [
        weight * 4 ** chance.uniform(-1, 1) * prod(mode.get(event.__name__, 1) for mode in modes)
        for event, weight in events.items()
    ]
