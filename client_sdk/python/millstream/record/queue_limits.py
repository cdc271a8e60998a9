"""The limits of a queue that both its workers and its coordinator check."""

#: The names of a worker's topics are stored in one record.
WORKER_TOPICS_MAX = 1_000


def topic_count_problem(count: int) -> str | None:
    """Return why one worker may not receive from this many topics, or None if it may."""
    if count <= WORKER_TOPICS_MAX:
        return None
    return (
        f"topics: {count} topics exceed the limit of {WORKER_TOPICS_MAX} for one worker: divide "
        "them among several workers"
    )
