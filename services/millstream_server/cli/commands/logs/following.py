"""Prints the hits of ``millstream tail``."""

from millstream import MillstreamError, SearchHit
from millstream_server.cli.admin.gateway import restricted_principal
from millstream_server.cli.commands.logs.hit_writers import line_writer
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.runtime.text.topic_patterns import is_pattern, matching
from millstream_server.search.results.unreadable import is_unreadable_warning

# Clocks may differ by this much before a line counts as coming from the future.
_CLOCK_SKEW_MS = 2000


def follow(session: SearchSession, form: str, since_ms: int | None, last: int | None) -> None:
    """Print the ``last`` hits since a time, and then new hits until the command is interrupted."""
    writer = line_writer(session.screen, form)
    pages = session.pages(
        since=since_ms,
        newest_first=last is not None,
        limit=last,
        follow=True,
        highlight=form != "jsonl",
        interpret=form != "jsonl",
    )
    stored: list[SearchHit] = []
    # A second search found these hits, so they may also arrive as new hits.
    added: set[SearchHit] = set()
    warnings: set[str] = set()
    has_caught_up = False
    for hits, progress in pages:
        if last is not None and not progress.following:
            stored += hits
            continue
        if progress.following and not has_caught_up:
            has_caught_up = True
            present_ms = now_ms() + _CLOCK_SKEW_MS
            if future := [hit for hit in stored if hit.timestamp_ms >= present_ms]:
                writer.write(future[::-1])
                _note_future(session, future[0])
                if len(stored) == last:
                    stored = _newest_between(session, form, since_ms, present_ms, last)
                    added = set(stored)
                else:
                    del stored[: len(future)]
            writer.write(stored[::-1])
            warnings.update(progress.warnings)
            for hint in progress.hints:
                session.screen.hint(hint)
            _note_waiting(session)
        writer.write([hit for hit in hits if hit not in added] if added else hits)
        session.report_failures()
        if progress.following:
            session.report_recoveries()
            session.report_policies()
            for warning in sorted(set(progress.warnings) - warnings):
                # The text of this warning changes with every further unreadable record.
                if not (
                    is_unreadable_warning(warning) and any(map(is_unreadable_warning, warnings))
                ):
                    warnings.add(warning)
                    session.screen.hint(warning)


def _note_future(session: SearchSession, newest: SearchHit) -> None:
    session.screen.note(
        f"The lines above are dated in the future, up to {describe_time(newest.timestamp_ms)}. "
        "Check the clock and the time zone of their sender."
    )


def _newest_between(
    session: SearchSession, form: str, since_ms: int | None, until_ms: int, limit: int
) -> list[SearchHit]:
    """Return the newest hits of a time range, beginning with the newest."""
    if since_ms is not None and since_ms >= until_ms:
        return []
    # Unlike a search that follows, this search rejects a pattern that matches no topic yet.
    topics = list(filter(session.can_read, session.topics))
    second = SearchSession(session.invocation, session.screen, topics, session.query)
    hit_lists = second.hit_lists(
        since=since_ms,
        until=until_ms,
        newest_first=True,
        limit=limit,
        highlight=form != "jsonl",
        interpret=form != "jsonl",
    )
    hits = [hit for hits in hit_lists for hit in hits]
    second.report_failures()
    return hits


def _note_waiting(session: SearchSession) -> None:
    """Explain why the output is empty, and name each pattern that matches no topic."""
    patterns = list(filter(is_pattern, session.topics))
    has_partitions = session.progress.partitions_total > 0
    if patterns and (len(session.topics) > 1 or not has_partitions):
        from millstream_server.cli.invocation.suggestions import suggest_topic

        try:
            with session.invocation.admin() as admin:
                known = [topic.name for topic in admin.list_topics()]
                principal = restricted_principal(admin)
            # A listing also has the topics that the user may describe, but not read.
            unmatched = [
                pattern
                for pattern in patterns
                if not matching(pattern, known) or (principal and not session.can_read(pattern))
            ]
        except MillstreamError as error:
            session.screen.warn(f"cannot check which topics match: {error.message}")
            return
        subject = f"No topic that {principal} may read" if principal else "No topic"
        for pattern in unmatched:
            ending = suggest_topic(pattern, known) or "; waiting for one."
            session.screen.note(f"{subject} matches {pattern!r} yet{ending}")
    if has_partitions and not session.hits and session.screen.is_terminal:
        session.screen.note("Waiting for new hits. Ctrl-C stops.")
