"""Completes names of topics and groups in a shell, by asking the cluster."""

import os
from collections.abc import Callable
from typing import Any

import typer

_TIMEOUT_MS = 1_500


def complete_topic(ctx: typer.Context, incomplete: str) -> list[str]:
    """Topics whose names begin like this."""
    return _names(ctx, incomplete, lambda admin: [topic.name for topic in admin.list_topics()])


def complete_group(ctx: typer.Context, incomplete: str) -> list[str]:
    """Groups whose names begin like this."""
    return _names(ctx, incomplete, lambda admin: [group.group_id for group in admin.list_groups()])


def _names(ctx: typer.Context, incomplete: str, ask: Callable[[Any], list[str]]) -> list[str]:
    import logging

    from millstream import Admin
    from millstream_server.cli.invocation.invocation import properties_of

    logging.disable()  # a message would stand in the line that is being typed
    try:
        limits = {"default.api.timeout.ms": _TIMEOUT_MS, "request.timeout.ms": _TIMEOUT_MS}
        with Admin.from_config({**properties_of(ctx.params, os.environ), **limits}) as admin:
            return sorted(name for name in ask(admin) if name.startswith(incomplete))
    except Exception:  # noqa: BLE001 - without an answer there is nothing to complete
        return []
