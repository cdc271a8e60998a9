"""A process that sends JSON log lines at a steady rate, and prints the rate that it achieved.

Arguments: the node's address, the topic, the lines per second, and the seconds.
"""

import sys
import time

from millstream import Producer
from millstream_server.runtime.text.time_formats import format_timestamp

_STEP_S = 0.01
_LEVELS = ("ERROR", "WARN", "WARN", *["INFO"] * 17)
# The page finds the age of a line in its message.
_LINE = (
    '{"time":"%s","level":"%s","service":"shop","message":"sent at %d","method":"GET",'
    '"path":"/orders/%d","status":200,"duration_ms":%d,"trace_id":"%032x"}'
)


def main() -> None:
    """Send the lines. Exits with an error if any of them fails."""
    address, topic = sys.argv[1:3]
    rate, seconds = map(int, sys.argv[3:])
    with Producer(bootstrap_servers=address) as producer:
        begin_s, sent = time.monotonic(), 0
        while sent < rate * seconds:
            time.sleep(_STEP_S)
            due = int(rate * min(seconds, time.monotonic() - begin_s))
            now_ms = round(time.time() * 1000)
            now = format_timestamp(now_ms)
            for index in range(sent, due):
                level = _LEVELS[index % len(_LEVELS)]
                line = _LINE % (now, level, now_ms, index, index % 300, index)
                producer.send(topic, line.encode(), timestamp_ms=now_ms)
            sent = due
        if failed := producer.flush().failed:
            sys.exit(f"{failed} log lines could not be written")
        print(sent / (time.monotonic() - begin_s))


if __name__ == "__main__":
    main()
