"""Colors, thresholds and value mappings."""

from collections.abc import Mapping

from grafana_foundation_sdk.builders import dashboard
from grafana_foundation_sdk.models import dashboard as model

GOOD, WARNING, BAD, NEUTRAL, UNKNOWN = "green", "orange", "red", "blue", "#8e8e8e"

# A base color, and the colors that apply from certain values on.
Limits = tuple[str, Mapping[float, str]]
# The text and the color of each value.
States = Mapping[int, tuple[str, str]] | Mapping[str, tuple[str, str]]

NO_LIMITS: Limits = (NEUTRAL, {})
WARN_IF_ANY: Limits = (GOOD, {1: WARNING})
BAD_IF_ANY: Limits = (GOOD, {1: BAD})


def thresholds(limits: Limits) -> dashboard.ThresholdsConfig:
    base, others = limits
    steps = [model.Threshold(value, color) for value, color in sorted(others.items())]
    return (
        dashboard.ThresholdsConfig()
        .mode(model.ThresholdsMode.ABSOLUTE)
        .steps([model.Threshold(None, base), *steps])
    )


def value_map(states: States) -> model.ValueMap:
    return model.ValueMap(
        {
            str(value): model.ValueMappingResult(text, color, index=index)
            for index, (value, (text, color)) in enumerate(states.items())
        }
    )


def unknown_if_missing() -> model.SpecialValueMap:
    """Show a missing value in gray. By default it has the base color, which is often green."""
    return model.SpecialValueMap(
        model.DashboardSpecialValueMapOptions(
            model.SpecialValueMatch.NULL_AND_NAN, model.ValueMappingResult("Unknown", UNKNOWN)
        )
    )
