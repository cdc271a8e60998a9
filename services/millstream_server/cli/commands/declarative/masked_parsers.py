"""Checks a file's masks against its parsers, which a preview sees only once they are stored."""

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies.time_limits import FILE_PREVIEWS_S, remaining_s

if TYPE_CHECKING:
    from millstream import Admin, Policy


def broken_parser_warnings(
    admin: "Admin", parser_names: Sequence[str], policies: Sequence["Policy"]
) -> Iterator[str]:
    """Yield warnings about parsers that have just been stored. The preview of a mask covers the
    lines that are not masked yet, and the trial of a parser covers the others."""
    from millstream import MillstreamError
    from millstream_server.parsers.trial.task import BROKEN_BY_MASK
    from millstream_server.policies.mask_checks.warnings import MASK_NOT_CHECKED, MASK_WOULD_BREAK

    masks = [policy for policy in policies if policy.masks]
    if not (masks and parser_names):
        return
    deadline_s = time.monotonic() + FILE_PREVIEWS_S
    try:
        for mask in masks:
            trial = admin.test_policy(mask, since="1d", timeout=remaining_s(deadline_s))
            if not trial.tested_lines:
                trial = admin.test_policy(mask, timeout=remaining_s(deadline_s))
            for warning in trial.warnings:
                if warning.startswith((MASK_WOULD_BREAK, MASK_NOT_CHECKED)):
                    yield f"policy {mask.name}: {warning}"
        for name in parser_names:
            remaining_s(deadline_s)  # raises once the time has run out
            for warning in admin.test_parser(name).warnings:
                if warning.startswith(BROKEN_BY_MASK):
                    yield f"parser {name}: {warning}"
    except MillstreamError as error:
        yield f"The masks were not checked against all changed parsers: {error.message}."
