"""The secured node that the clients log in to, and the report of a suite."""

import secrets
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.kafka.clients.commands import CommandError
from tests.security.secured import Secured, secured_cluster
from tools.figures import progress

USER = "alice"
#: The name of a check, and its output if it has failed.
Outcome = tuple[str, str | None]


@contextmanager
def node_with_user(folder: Path) -> Iterator[tuple[Secured, dict[str, str]]]:
    """Yield the node, and the user's secret for each mechanism. The user may use the topics that
    are named after the mechanisms, and all groups."""
    folder.mkdir(parents=True, exist_ok=True)
    with secured_cluster(folder) as secured:
        password = secrets.token_hex()
        secured.set_password(USER, password)
        by_mechanism = dict.fromkeys(("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"), password)
        topics = [*by_mechanism, "OAUTHBEARER"]
        for name in topics:
            secured.create_topic(name)
        permissions = [("ALL", f"topic:{name}") for name in topics]
        by_mechanism["OAUTHBEARER"] = secured.token(USER, *permissions, ("READ", "group:*"))
        yield secured, by_mechanism


def attempt(name: str, check: Callable[..., object], *arguments: object) -> Outcome:
    """Run a check, which fails by raising CommandError."""
    try:
        check(*arguments)
    except CommandError as error:
        return name, str(error)
    return name, None


def summary(outcomes: Iterable[Outcome]) -> dict[str, int]:
    """Print each outcome, and return their counts and an exit code."""
    counts: Counter[str] = Counter()
    for name, output in outcomes:
        counts["passed" if output is None else "failed"] += 1
        progress(f"passed {name}" if output is None else f"failed {name}\n{output[:2000]}")
    return {**counts, "exit_code": int("failed" in counts)}
