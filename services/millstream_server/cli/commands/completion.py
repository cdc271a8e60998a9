"""``millstream completion``: prints a shell completion script."""

from typing import Annotated

import typer

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation

SHELLS = ("bash", "zsh", "fish")


def completion(
    invocation: Invocation,
    shell: Annotated[
        str, typer.Argument(metavar="SHELL", help="The shell: `bash`, `zsh` or `fish`.")
    ],
) -> None:
    """Print a shell completion script.

    The script completes commands, options, and the names of topics and consumer groups. To enable
    it, add a line like this to the startup file of your shell:

        eval "$(millstream completion bash)"
    """
    from typer.completion import get_completion_script  # type: ignore[attr-defined]

    if shell not in SHELLS:
        raise UsageError(f"the shell {shell} is not supported: use one of {', '.join(SHELLS)}")
    script = get_completion_script(
        prog_name="millstream", complete_var="_MILLSTREAM_COMPLETE", shell=shell
    )
    invocation.output.line(script)
