"""The words of a notification for people, without the markup of any service.

Log text stays exact, so that a person can copy it into a search. Only control characters are
written as escapes, and long texts lose their middle. Each kind of destination then disables
mentions, links and markup in the way that its service offers.
"""

import shlex
from collections.abc import Callable, Iterable

from millstream.shared.units.formats import format_timestamp
from millstream_server.alerts.delivery.payloads.notification import (
    SAMPLES_MAX,
    Notification,
    NotificationSample,
)
from millstream_server.alerts.kinds import LINE_KINDS
from millstream_server.runtime.text.control_characters import visible, visible_lines

LINK_TITLE = "Open in the console"
_LENGTH_MAX = 400
_LENGTH_MIN = 25
_GROUP_LENGTH_MAX = 100
_YEAR_10000_MS = 253_402_300_800_000


def title(notification: Notification) -> str:
    """Return the state and the rule, such as ``Firing: errors``. This has no log text."""
    state = "Still firing" if notification.is_reminder else notification.status.capitalize()
    problem = " cannot be evaluated" if notification.kind == "error" else ""
    return f"{state}: {notification.rule}{problem}"


def subjects(notification: Notification) -> list[str]:
    """Return the short lines of log text that can follow the title, the most informative first.
    They have the pattern or the values of the group, and the exception."""
    # In a pattern, this sign precedes a frame. A chat could take it for a mention.
    pattern = notification.pattern.replace(" @ ", " at ")
    group = _short_line(pattern or ", ".join(notification.group.values()))
    exception = _short_line(notification.exception)
    both = f"{group}: {exception}" if group and exception not in group else ""
    return list(filter(None, (both, group, exception)))


def _short_line(text: str) -> str:
    return shortened(visible(shortened(text, _GROUP_LENGTH_MAX)), _GROUP_LENGTH_MAX)


def headline(notification: Notification) -> str:
    """Return the title and the subject, for a place that displays plain text."""
    subject = next(iter(subjects(notification)), "")
    return f"{title(notification)} ({subject})" if subject else title(notification)


def details(notification: Notification, length_max: int = _LENGTH_MAX) -> list[str]:
    """Return an excerpt for the count, the group or patterns, each sample and each consequence."""
    if notification.kind not in LINE_KINDS:
        named = notification.group.items()
        return [excerpt(f"{name.capitalize()}: {value}", length_max) for name, value in named]
    lines = [f"Lines: {notification.count:,}"]
    if notification.pattern:
        lines.append(f"Pattern: {notification.pattern}")
    elif group := notification.group:
        lines.append("Group: " + ", ".join(f"{name}={value}" for name, value in group.items()))
    lines += (shortened(f"Pattern: {text}", length_max // 2) for text in notification.patterns)
    lines += (_sample_text(sample, length_max) for sample in notification.samples[:SAMPLES_MAX])
    lines += (_consequence_text(line, length_max) for line in notification.consequences)
    kind = notification.kind
    is_silent = kind == "silence" or (kind == "below" and not notification.count)
    if is_silent and notification.status == "firing" and notification.group:
        lines.append(forget_hint(notification.rule, notification.group))
    return [excerpt(line, length_max) for line in lines]


def forget_hint(rule: str, fields: Iterable[str]) -> str:
    """Return the advice for a silent group. It omits the values, because a person should not paste
    log text into a shell."""
    command = shlex.join(
        ["millstream", "alert", "forget", rule, *(f"{name}=VALUE" for name in fields)]
    )
    return f"To stop expecting a retired group: {command}"


def _sample_text(sample: NotificationSample, length_max: int) -> str:
    """Give each part of a structured line its own label and row. The parts are not adjacent in the
    stored line, so a search would not find a phrase that spans two of them."""
    parts = sample.parts
    if parts is None:
        return f"Sample: {sample.text}"
    rest = ""
    if parts.exception_type or parts.exception_message:
        label = _label("Exception", parts.exception_type, length_max)
        rest += f"\n{label}: {shortened(parts.exception_message, length_max // 4)}".rstrip(": ")
    if parts.fields:
        rest += f"\nFields: {shortened(parts.fields, length_max // 4)}"
    first = f"{_label('Sample', parts.origin, length_max)}: {parts.message.rstrip()}"
    # ``excerpt`` indents each further row by two characters.
    left = length_max - len(rest) - 2 * rest.count("\n")
    return shortened(first, max(left, _LENGTH_MIN)) + rest


def _consequence_text(line: NotificationSample, length_max: int) -> str:
    """Return a shorter text than for a sample, so that the problem keeps most of the space."""
    origin, message = (line.parts.origin, line.parts.message) if line.parts else ("", line.text)
    return shortened(f"{_label('Consequence', origin, length_max)}: {message}", length_max // 2)


def _label(name: str, remark: str, length_max: int) -> str:
    return f"{name} ({shortened(remark, length_max // 6)})" if remark else name


def report(notification: Notification, length_max: int = _LENGTH_MAX) -> str:
    """Return the summary and the details as lines."""
    summary = excerpt(notification.summary, length_max)
    return "\n".join([summary, *details(notification, length_max)])


def description(notification: Notification, length_max: int = _LENGTH_MAX) -> str:
    """Return the text of the rule's author, which may be longer than an excerpt."""
    return shortened(notification.description, length_max * 5 // 2)


def excerpt(text: str, length_max: int = _LENGTH_MAX) -> str:
    """Return log text of a limited length. Its further lines are indented, so that they cannot
    pass for a part of the notification."""
    lines = visible_lines(shortened(text.rstrip("\r\n"), length_max).replace("\r\n", "\n"))
    return shortened(lines, length_max).replace("\n", "\n  ")


def fitted[Rendered](
    render: Callable[[int], Rendered], fits: Callable[[Rendered], bool]
) -> Rendered:
    """Call ``render`` with ever lower limits for the length of an excerpt, until the result fits.
    Escaping can multiply a length, and services count in different units."""
    length_max = _LENGTH_MAX
    while not fits(rendered := render(length_max)) and length_max > _LENGTH_MIN:
        length_max //= 2
    return rendered


def shortened(text: str, length_max: int) -> str:
    """Unlike ``wording.shortened``, remove the middle of a long text, because a traceback has its
    cause at the end. Also replace surrogates, which UTF-8 cannot encode."""
    if len(text) > length_max:
        tail = length_max // 3
        text = f"{text[: length_max - tail - 1]}…{text[-tail:]}"
    return text.encode(errors="replace").decode()


def iso_time(time_ms: int) -> str:
    """Return the nearest time that RFC 3339 can express. A record can have any timestamp."""
    return format_timestamp(min(max(time_ms, 0), _YEAR_10000_MS - 1))


def double_text(number: float) -> str:
    """Return 15 digits of a number, or more if it has more before its point."""
    return f"{number:.0f}" if 1e15 <= abs(number) < 1e16 else f"{number:.15g}"
