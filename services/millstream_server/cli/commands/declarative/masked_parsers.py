"""Checks a file's masks against its parsers, which a preview sees only once they are stored."""

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies.approval import recent_trial
from millstream_server.cli.commands.policies.time_limits import FILE_PREVIEWS_S, remaining_s

if TYPE_CHECKING:
    from millstream import Admin, Parser, ParserTrial, Policy


def broken_parser_warnings(
    admin: "Admin", parsers: Sequence["Parser"], policies: Sequence["Policy"], *, are_stored: bool
) -> Iterator[str]:
    """Yield warnings about new and changed parsers. The preview of a mask covers the lines that are
    not masked yet, and the trial of a parser covers the others."""
    from millstream import MillstreamError

    masks = [policy for policy in policies if policy.masks]
    if not (masks and parsers):
        return
    deadline_s = time.monotonic() + FILE_PREVIEWS_S
    try:
        if are_stored:
            for mask in masks:
                yield from _preview_warnings(admin, mask, deadline_s)
        for parser in parsers:
            remaining_s(deadline_s)  # raises once the time has run out
            trial = admin.test_parser(parser)
            warnings = _about_masks(trial)
            if not (warnings or are_stored):
                warnings = _dry_run_warnings(admin, parser, trial, masks, deadline_s)
            yield from (f"parser {parser.name}: {warning}" for warning in warnings)
    except MillstreamError as error:
        yield f"The masks were not checked against all changed parsers: {error.message}."


def _preview_warnings(admin: "Admin", mask: "Policy", deadline_s: float) -> Iterator[str]:
    from millstream_server.policies.mask_checks.warnings import MASK_NOT_CHECKED, MASK_WOULD_BREAK

    trial, _ = recent_trial(admin, mask, deadline_s)
    for warning in trial.warnings:
        if warning.startswith((MASK_WOULD_BREAK, MASK_NOT_CHECKED)):
            yield f"policy {mask.name}: {warning}"


def _about_masks(trial: "ParserTrial") -> list[str]:
    from millstream_server.parser_service.trial.task import BROKEN_BY_MASK

    return [warning for warning in trial.warnings if warning.startswith(BROKEN_BY_MASK)]


def _dry_run_warnings(
    admin: "Admin",
    parser: "Parser",
    trial: "ParserTrial",
    masks: Sequence["Policy"],
    deadline_s: float,
) -> list[str]:
    """Mask the samples of a parser that is not stored, and parse them again. The samples are few,
    and the masks do not see the parser's fields, so a match does not prove them harmless."""
    lines = [sample.text for sample in trial.samples if sample.matched]
    if not lines:
        return ["The masks were not checked against it, because it matches no recent line."]
    warnings = []
    for mask in masks:
        examples = admin.test_policy(mask, lines=lines, timeout=remaining_s(deadline_s)).examples
        masked = [example.masked for example in examples if example.masked]
        if masked and admin.test_parser(parser, lines=masked).matched_lines < len(masked):
            warnings.append(
                f"The mask {mask.name} would break it on the topics that they share. Mask less, or "
                f"change the parser to accept text such as MASKED-{mask.name} in place of a value."
            )
    return warnings or ["The masks were not fully checked against it, because it is not stored."]
