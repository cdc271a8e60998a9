"""Runs the search of one command, and reports its progress and its failures."""

import logging
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any

import millstream
from millstream import (
    PermissionDeniedError,
    QuerySyntaxError,
    SearchCounts,
    SearchFailure,
    SearchHit,
    SearchPage,
    SearchProgress,
    Trace,
    UnknownTopicError,
)
from millstream_server.cli.commands.logs.arguments import looks_like_query, topics_of
from millstream_server.cli.commands.logs.rendering.notes import policy_note, syntax_error
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.invocation.failures import (
    EXIT_ERROR,
    EXIT_OK,
    Finished,
    MissingTopicsError,
    UsageError,
)
from millstream_server.cli.invocation.invocation import Invocation, suggestion_for
from millstream_server.runtime.text.log_topics import LogTopics

_SINGLE_NAME = re.compile(r"[^@,*?[]+")


class SearchSession:
    """The topics and the query of a command, and the progress of its search."""

    def __init__(
        self, invocation: Invocation, screen: Screen, topics: Sequence[str], query: str
    ) -> None:
        self.invocation = invocation
        self.screen = screen
        self.topics = topics
        self.query = query
        self.progress = SearchProgress()
        #: The number of hits that have been received or counted.
        self.hits = 0
        #: True once any result is known to be missing.
        self.is_incomplete = False
        self._follows = False
        # The outages and the other failures that have been reported.
        self._unavailable: set[tuple[str, int]] = set()
        self._losses: set[SearchFailure] = set()
        self._forbidden: set[str] = set()
        self._noted_policies: set[str] = set()

    def pages(self, **options: Any) -> Iterator[SearchPage]:
        """Yield the pages of ``millstream.search`` with these options."""
        self._follows = options.get("follow", False)
        search = millstream.search(self.topics, self.query, **options, **self._settings())
        with closing(search.pages()) as pages:
            for page in pages:
                self.hits += len(page.hits)
                self._on_progress(page.progress)
                yield page

    def hit_lists(self, **options: Any) -> Iterator[list[SearchHit]]:
        """Like ``pages``, but yield only the hits."""
        return (page.hits for page in self.pages(**options) if page.hits)

    def counts(self, **options: Any) -> SearchCounts:
        """Return the result of ``millstream.search_counts`` with these options."""
        return self.summary(millstream.search_counts, **options)

    def summary[T](self, summarize: Callable[..., T], **options: Any) -> T:
        """Return the result of a function such as ``millstream.search_patterns``."""
        return summarize(
            self.topics, self.query, on_progress=self._on_progress, **options, **self._settings()
        )

    def trace(self, wanted_id: str, **time_range: int | None) -> Trace:
        """Return the result of ``millstream.search_trace`` in the session's topics."""
        options: dict[str, Any] = time_range | self._settings()
        return millstream.search_trace(
            wanted_id, topics=self.topics, on_progress=self._on_progress, **options
        )

    def first_time_ms(self, query: str, **time_range: int) -> int | None:
        """Return the time of the first hit of another query in the same topics, if it has one."""
        other = SearchSession(self.invocation, self.screen, self.topics, query)
        hit_lists = other.hit_lists(limit=1, interpret=False, **time_range)
        times_ms = [hit.timestamp_ms for hits in hit_lists for hit in hits]
        self.screen.erase_progress()
        return min(times_ms, default=None)

    def can_read(self, pattern: str) -> bool:
        """Return True unless the cluster reports that the pattern selects no topic."""
        try:
            list(millstream.search([pattern], limit=0, **self._settings()))
        except UnknownTopicError:
            return False
        return True

    def report_failures(self) -> None:
        """Name each partition that could not be searched, unless it has been named already."""
        for failure in self.progress.failures:
            place, name = (failure.topic, failure.partition), f"{failure.topic}:{failure.partition}"
            if self._follows and failure.error == "PERMISSION_DENIED":
                if failure.topic not in self._forbidden:
                    self._forbidden.add(failure.topic)
                    self.report_missing(f"{failure.message}; continuing without that topic")
            elif self._follows and not failure.permanent:
                if place not in self._unavailable:
                    self._unavailable.add(place)
                    self.report_missing(f"{name} is unavailable: {failure.message}")
            elif failure not in self._losses:
                self.report_missing(f"{name} could not be searched completely: {failure.message}")
                if failure.error == "UNKNOWN_TOPIC":  # A deleted topic does not become available.
                    self._unavailable.discard(place)
        self._losses = set(self.progress.failures)

    def report_recoveries(self) -> None:
        """Name each partition that was reported, and that is being searched again."""
        failing = {
            (failure.topic, failure.partition)
            for failure in self.progress.failures
            if not failure.permanent
        }
        for topic, partition in sorted(self._unavailable - failing):
            self.screen.warn(f"{topic}:{partition} is available again")
        self._unavailable &= failing
        forbidden = {
            failure.topic
            for failure in self.progress.failures
            if failure.error == "PERMISSION_DENIED"
        }
        for topic in sorted(self._forbidden - forbidden):
            self.screen.warn(f"{topic} may be read again")
        self._forbidden &= forbidden

    def report_policies(self) -> None:
        """Mention the policies that may have removed lines, unless they have been mentioned. The
        result still counts as complete, because it has all stored lines."""
        policies = self.progress.removing_policies.items()
        new = {name: text for name, text in policies if text not in self._noted_policies}
        if new:
            self._noted_policies.update(new.values())
            self.screen.note(policy_note(new))

    def report_missing(self, text: str) -> None:
        """Warn that a part of the result is missing."""
        self.is_incomplete = True
        self.screen.warn(text)

    def _on_progress(self, progress: SearchProgress) -> None:
        self.progress = progress
        self.screen.check_reader()
        if progress.following:
            self.screen.erase_progress()
        else:
            self.screen.show_progress(progress, self.hits or progress.counted_hits)

    def _settings(self) -> dict[str, Any]:
        return {"allow_partial": True, **self.invocation.client_options()}


@contextmanager
def open_session(
    invocation: Invocation, screen: Screen, topics: Sequence[str], query: str
) -> Iterator[SearchSession]:
    """Provide a session, and clean up the terminal however the command stops."""
    session = SearchSession(invocation, screen, topics, query)
    with _showing_outages(invocation, screen):
        try:
            yield session
        except QuerySyntaxError as error:
            text = syntax_error(error.message, query, error.position, screen.error_width)
            raise UsageError(text) from None
        except BrokenPipeError:
            invocation.output.discard()
            raise Finished(EXIT_ERROR if session.progress.failures else EXIT_OK) from None
        except OSError:
            invocation.output.discard()
            raise
        finally:
            screen.erase_progress()
            session.report_failures()


@contextmanager
def open_search(
    invocation: Invocation, screen: Screen, topics: str, query: str
) -> Iterator[SearchSession]:
    """Like ``open_session``, for a command whose arguments are ``TOPICS [QUERY...]``. Raises
    MissingTopicsError if they seem to begin with the query."""
    if looks_like_query(topics):
        raise MissingTopicsError(f"{topics!r} is not a topic", topics)
    try:
        with open_session(invocation, screen, topics_of(topics), query) as session:
            yield session
    except (UnknownTopicError, PermissionDeniedError) as error:
        # With ACLs, the cluster does not reveal whether a forbidden topic exists.
        rejected = error.details.get("topic") or error.details.get("resource")
        if rejected != topics or not _may_be_a_word(topics) or session.progress.partitions_total:
            raise
        message = error.message + suggestion_for(invocation, error)
        raise MissingTopicsError(message, topics) from error


def _may_be_a_word(topics: str) -> bool:
    """Return False for a list, a pattern, ``@logs``, and the usual names of log topics. The
    exception is ``logs``, because the advice for it names ``@logs``."""
    is_usual_name = topics != "logs" and LogTopics().includes(topics)
    return _SINGLE_NAME.fullmatch(topics) is not None and not is_usual_name


class _Warnings(logging.Handler):
    def __init__(self, screen: Screen) -> None:
        super().__init__()
        self._screen = screen

    def emit(self, record: logging.LogRecord) -> None:
        self._screen.warn(record.getMessage())


@contextmanager
def _showing_outages(invocation: Invocation, screen: Screen) -> Iterator[None]:
    """Show when the SDK loses the cluster and when it reaches it again, so that a quiet search is
    not mistaken for a quiet log. With ``-v``, the SDK's whole log is shown anyway."""
    logger, handler = logging.getLogger("millstream.reach"), _Warnings(screen)
    level = logger.level
    if not invocation.output.verbosity:
        logger.setLevel(logging.INFO)
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
