"""Builds tables, in which each column is an instant query."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from grafana_foundation_sdk.builders import common
from grafana_foundation_sdk.builders import table as builder
from grafana_foundation_sdk.models import dashboard as model
from grafana_foundation_sdk.models.prometheus import PromQueryFormat

from dashboards import links, panels, style

# The most rows of a table of partitions.
ROWS = 1000


@dataclass(frozen=True)
class Column:
    """A column. Its series must have the table's key labels, and no others except ``label``."""

    title: str
    expression: str
    unit: str = "short"
    limits: style.Limits | None = None
    states: style.States | None = None
    # The label to show in place of the value.
    label: str = ""


def table(
    title: str,
    description: str,
    keys: Mapping[str, str],
    columns: Sequence[Column],
    *,
    sort_by: str,
    rank: str = "",
) -> builder.Panel:
    """A table with a row for each combination of the labels in ``keys``, which maps to titles.

    The rows are in descending order of the column ``sort_by``. With ``rank``, the table has only
    the ``ROWS`` rows for which that expression is highest.
    """
    panel = (
        panels.titled(builder.Panel(), title, description)
        .filterable(True)
        .min_width(80)
        .no_value("-")
        .sort_by([common.TableSortByFieldState().display_name(sort_by).desc(True)])
    )
    shown, hidden = dict(keys), ["Time"]
    for index, column in enumerate(columns):
        expression = column.expression
        if rank:
            expression = f"({expression}) and on ({', '.join(keys)}) topk({ROWS}, {rank})"
        panel.with_target(panels.query(index, expression).format(PromQueryFormat.TABLE).instant())
        # Grafana gives the values this name if a panel has several queries.
        value = f"Value #{panels.ref_id(index)}"
        shown[column.label or value] = column.title
        if column.label:
            hidden.append(value)
        panel.override_by_name(column.title, list(_properties(column)))
    for label in keys:
        if label in links.DETAILS:
            link = links.to_details(label, "__value.raw").build()
            panel.override_by_name(keys[label], [model.DynamicConfigValue("links", [link])])
    return panel.transformations(list(_transformations(shown, hidden)))


def _properties(column: Column) -> Iterator[model.DynamicConfigValue]:
    if not column.label:
        yield model.DynamicConfigValue("unit", column.unit)
    if column.limits is not None:
        yield model.DynamicConfigValue("thresholds", style.thresholds(column.limits).build())
    if column.states is not None:
        yield model.DynamicConfigValue("mappings", [style.value_map(column.states)])
    if column.limits is not None or column.states is not None:
        yield model.DynamicConfigValue("custom.cellOptions", {"type": "color-text"})


def _transformations(
    shown: Mapping[str, str], hidden: Sequence[str]
) -> Iterator[model.DataTransformerConfig]:
    yield model.DataTransformerConfig("merge", options={})
    if "partition" in shown:
        # Labels are strings, which would sort 10 before 2.
        number = {"targetField": "partition", "destinationType": "number"}
        yield model.DataTransformerConfig("convertFieldType", options={"conversions": [number]})
    yield model.DataTransformerConfig(
        "organize",
        options={
            "excludeByName": dict.fromkeys(hidden, True),
            "indexByName": {name: index for index, name in enumerate(shown)},
            "renameByName": dict(shown),
        },
    )
