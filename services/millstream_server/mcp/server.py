"""Connects the tools to the official MCP package, and converts their failures to results."""

import asyncio
import secrets
from collections.abc import Mapping
from typing import Any

import msgspec
from mcp import types
from mcp.server.lowlevel import Server
from mcp.server.stdio import stdio_server

from millstream import MillstreamError, QuerySyntaxError, UnknownTopicError, __version__
from millstream.shared.units.formats import format_duration
from millstream.transport.shielding import shield
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.mcp.arguments import Scope, parse_arguments, schema_of
from millstream_server.mcp.call import ToolCall
from millstream_server.mcp.report import Report, error_report, text_of
from millstream_server.mcp.tools import INSTRUCTIONS, TOOLS
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

_TAG_SUFFIX_BYTES = 4
_ONLY_LOGS = (
    f"Only the log topics ({LOG_TOPICS}) were searched. For events, such as orders, pass a name "
    "from list_topics as `topics`."
)


async def serve(invocation: Invocation, deadline_ms: int) -> None:
    """Serve an assistant until it closes the standard input. The package cancels the task of a call
    that the assistant cancels or leaves behind, and that stops the call's search."""

    async def list_tools(_context: object, _page: object) -> types.ListToolsResult:
        tools = [
            types.Tool(
                name=name,
                description=tool.description,
                input_schema=schema_of(tool.arguments),
                annotations=types.ToolAnnotations(read_only_hint=True),
            )
            for name, tool in TOOLS.items()
        ]
        return types.ListToolsResult(tools=tools)

    async def call_tool(
        _context: object, call: types.CallToolRequestParams
    ) -> types.CallToolResult:
        # The package's cancel scope would also interrupt every step of closing the SDK's client.
        # A task of its own is cancelled only once.
        task = asyncio.create_task(
            run_tool(invocation, deadline_ms, call.name, call.arguments or {})
        )
        try:
            report = await shield(task)
        finally:
            task.cancel()
        text = text_of(report, secrets.token_hex(_TAG_SUFFIX_BYTES))
        return types.CallToolResult(
            content=[types.TextContent(type="text", text=text)], is_error=report.is_error
        )

    server = Server(
        "millstream",
        version=__version__,
        instructions=INSTRUCTIONS,
        on_list_tools=list_tools,
        on_call_tool=call_tool,
    )
    async with stdio_server() as (requests, responses):
        await server.run(requests, responses, server.create_initialization_options())


async def run_tool(
    invocation: Invocation, deadline_ms: int, name: str, given: Mapping[str, Any]
) -> Report:
    """Run a tool. A failure is a report too, because a model can often correct its call."""
    if name not in TOOLS:
        return error_report(f"There is no such tool. The tools are {', '.join(TOOLS)}.")
    tool = TOOLS[name]
    try:
        arguments = parse_arguments(given, tool.arguments)
    except msgspec.ValidationError as error:
        known = ", ".join(tool.arguments.__struct_fields__)
        return error_report(f"The arguments are invalid. {name} takes {known}.", [str(error)])
    deadline = asyncio.get_running_loop().time() + deadline_ms / 1000
    # Each call reconnects with the current credentials, so `millstream login` needs no restart.
    invocation = invocation.with_current_session()
    try:
        settings = invocation.client_options()
        report = await tool.function(ToolCall(settings, now_ms(), deadline), arguments)
        if isinstance(arguments, Scope) and arguments.topics == LOG_TOPICS:
            report.notes.append(_ONLY_LOGS)
        return report
    except QuerySyntaxError as error:
        return error_report(
            "Correct the query; the search tool describes its syntax.", [error.message]
        )
    except UnknownTopicError as error:
        advice = "list_topics shows the topics that this login can see."
        return error_report(advice, [error.message])
    except MillstreamError as error:
        return error_report("The reason follows.", [invocation.explain(error)])
    except CommandError as error:
        return error_report("The reason follows.", [error.message])
    except TimeoutError:
        return error_report(
            f"The call did not finish within {format_duration(deadline_ms)}. Use a shorter time "
            "range or fewer topics. The user can raise --deadline, or check `millstream health`."
        )
