"""Describes the series that a count omits."""

from millstream.v1.search_service_pb2 import SearchCut


def cut_message(cut: SearchCut, scored_by: str, *, is_forced: bool) -> str:
    """Return ``SearchCut.message``. A forced cut has fewer series than the client asked for."""
    total = f" of {cut.total_series:,}" if cut.HasField("total_series") else ""
    top = f"the top {cut.returned_series:,}{total} by {scored_by}"
    text = f"These are {top}."
    if is_forced:
        text = f"The result was cut to {top}, because all groups do not fit into memory."
    if not cut.ranking_is_exact:
        text += (
            " There were too many groups to rank them exactly: an omitted group may reach "
            f"{cut.omitted_max:,.15g}."
        )
    if is_forced or not cut.ranking_is_exact:
        text += " This does not affect the figures shown. To avoid it, narrow the search."
    return text
