"""Runs the clients that are programs."""

import subprocess

from tests.kafka.clients.client import TIMEOUT_S


class CommandError(Exception):
    """A program failed. The message has what it printed."""


def run(command, given=b""):
    """What the command prints."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=given, capture_output=True, timeout=TIMEOUT_S)
    if done.returncode:
        raise CommandError((done.stdout + done.stderr).decode())
    print(done.stderr.decode(), end="")
    return done.stdout.decode()


def properties(settings):
    """``key=value`` for each setting."""
    return [
        f"{key}={str(value).lower() if isinstance(value, bool) else value}"
        for key, value in settings.items()
    ]


def repeated(option, values):
    """The option before each of the values."""
    return [word for value in values for word in (option, value)]
