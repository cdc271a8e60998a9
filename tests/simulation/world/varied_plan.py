"""Schedules in which the SDK's producers and queue workers use every public call."""

from dataclasses import replace

from tests.simulation.world.plan import Plan, draw_plan
from tests.simulation.world.queues.plans import draw_queue_plan
from tests.simulation.world.transactions.plans import draw_transaction_plan


def draw_varied_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed: with writers, transactions or a queue. Cancellations are faults."""
    draw = (draw_plan, draw_transaction_plan, draw_queue_plan)[seed % 3]
    return replace(draw(seed, faults=faults), varies_calls=faults)
