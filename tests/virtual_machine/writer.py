"""Runs in the guest, and sends rising numbers to a topic until its stdin is closed.

It prints each number once it is acknowledged, and first logs it to the journal and to a file.

Usage: python writer.py TOPIC LOG_FILE SETTING=VALUE...
"""

import itertools
import select
import sys
import syslog

from millstream import Producer

_PAUSE_S = 0.05


def main(topic: str, log_file: str, *assignments: str) -> None:
    settings = dict(assignment.split("=", 1) for assignment in assignments)
    syslog.openlog(topic)
    with Producer.from_config(settings) as producer, open(log_file, "a", buffering=1) as log:
        for number in itertools.count():
            producer.send(topic, str(number), partition=0).result()
            syslog.syslog(f"{topic} journal {number}")
            print(f"{topic} file {number}", file=log)
            print(number, flush=True)
            if select.select([sys.stdin], [], [], _PAUSE_S)[0]:
                return


if __name__ == "__main__":
    main(*sys.argv[1:])
