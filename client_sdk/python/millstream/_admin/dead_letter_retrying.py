"""Sends dead letters to their original topics again, and stores the progress."""

from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing, suppress

from millstream._admin.dead_letter_reading import DeadLetterReader
from millstream._admin.dead_letter_selection import Portion
from millstream._admin.queue_types import DeadLetter, QueueInfo
from millstream._admin.queues import describe_queue, mark_dead_letters_retried
from millstream._errors import DeadLetterError, MillstreamError
from millstream._producer.async_producer import AsyncProducer
from millstream.record import queue_headers
from millstream.shared.limits import RECORD_BYTES_MAX
from millstream.shared.untraced import untraced


async def retry(
    reader: DeadLetterReader,
    group_id: str,
    *,
    source_topic: str | None,
    limit: int | None,
    discard: bool,
    validate_only: bool,
    on_progress: Callable[[int], object] | None,
) -> dict[str, int]:
    """Return the number of dead letters by their original topic. Raises MillstreamError."""
    counts: Counter[str] = Counter()
    queue = await describe_queue(reader.operation(), group_id)
    async with AsyncExitStack() as stack:
        producer = None
        if not (discard or validate_only):
            producer = await stack.enter_async_context(_producer(reader))
        portions = reader.portions(queue, source_topic, limit)
        async for portion in await stack.enter_async_context(aclosing(portions)):
            if producer is not None:
                await _send(reader, producer, queue, portion)
            if not validate_only:
                await _mark(reader, queue, portion, portion.next_offset, len(portion.letters))
            counts.update(letter.source_topic for letter in portion.letters)
            if on_progress is not None:
                on_progress(len(portion.letters))
    return dict(sorted(counts.items()))


def _producer(reader: DeadLetterReader) -> AsyncProducer:
    settings = dict(reader.settings)
    # An admin client's limit for one request may exceed the producer's delivery.timeout.ms.
    settings.pop("request_timeout_ms", None)
    own = {"acks": "all", "max_request_size": RECORD_BYTES_MAX, "max_block_ms": reader.timeout_ms}
    return untraced(AsyncProducer.from_config({**settings, **own, **reader.overrides}))


async def _mark(
    reader: DeadLetterReader, queue: QueueInfo, portion: Portion, next_offset: int, count: int
) -> None:
    await mark_dead_letters_retried(
        reader.operation(), queue.group_id, portion.place, next_offset, count, portion.source
    )


async def _send(
    reader: DeadLetterReader, producer: AsyncProducer, queue: QueueInfo, portion: Portion
) -> None:
    """Send a portion. If a letter fails, store the progress up to it, and raise DeadLetterError."""
    # This changes nothing, but fails before any letter is sent if the user may not store progress.
    await _mark(reader, queue, portion, 0, 0)
    if (failure := await _first_failure(reader, producer, queue, portion.letters)) is None:
        return
    index, reason = failure
    (topic, partition), offset = portion.place, portion.letters[index].record.offset
    await _mark(reader, queue, portion, offset, index)
    raise DeadLetterError(
        f"stopped at the dead letter {topic}:{partition}@{offset}, because {reason}",
        details={"topic": topic, "partition": str(partition), "offset": str(offset)},
    )


async def _first_failure(
    reader: DeadLetterReader, producer: AsyncProducer, queue: QueueInfo, letters: list[DeadLetter]
) -> tuple[int, str] | None:
    """Send copies and wait for them. Returns the index of the first that failed, and the reason.

    The first letter is sent alone. An earlier retry may have stopped at it, and every further
    attempt would otherwise duplicate the letters after it.
    """
    receipts, failure = [], None
    for index, letter in enumerate(letters):
        topic = letter.source_topic
        # A writer of the dead-letter topic must not direct this user's writes to another topic.
        if topic not in queue.topics:
            failure = index, f"the queue does not read its topic {topic!r}"
            break
        try:
            job = DeadLetter(await reader.original_of(letter)) if letter.is_withheld else letter
            record = job.record
            headers = [*job.headers, (queue_headers.ONLY_GROUP, queue.group_id.encode())]
            receipts.append(await producer.send(topic, record.value, record.key, headers))
            if not index:
                await producer.flush()
        except MillstreamError as error:
            failure = index, error.message
            break
    with suppress(MillstreamError):  # The receipts show which letters have failed.
        await producer.flush()
    errors = [receipt.exception() for receipt in receipts]
    for index, refusal in enumerate(errors):
        if refusal is not None:
            sent = errors[index:].count(None)
            repeats = f"; the next retry sends {sent} of the later letters again" if sent else ""
            return index, refusal.message + repeats
    return failure
