"""Prints the hits of ``millstream tail``."""

from millstream import MillstreamError, SearchHit
from millstream_server.cli.admin.gateway import restricted_principal
from millstream_server.cli.logs.hit_writers import line_writer
from millstream_server.cli.logs.session import Session
from millstream_server.runtime.text.topic_patterns import is_pattern, matching


def follow(session: Session, form: str, since_ms: int | None, last: int | None) -> None:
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
    has_caught_up = False
    for hits, progress in pages:
        if last is not None and not progress.following:
            stored += hits
            continue
        if progress.following and not has_caught_up:
            has_caught_up = True
            writer.write(stored[::-1])
            for hint in (*progress.transaction_hints, *progress.hints):
                session.screen.hint(hint)
            _note_waiting(session)
        writer.write(hits)
        session.report_failures()
        if progress.following:
            session.report_recoveries()


def _note_waiting(session: Session) -> None:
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
