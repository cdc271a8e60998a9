"""Passes plain option values to a command without typer's conversion.

Recent versions of typer convert every value with pydantic, even a string or a default. Importing
pydantic takes a quarter of the time that a command needs to start.
"""

import inspect
from collections.abc import Callable
from typing import Any, get_args


class PlainValues:
    """A mixin for typer's commands and groups, which converts only the values that need it."""

    callback: Callable[..., Any] | None

    def get_params(self, ctx: Any) -> list[Any]:
        """Return the parameters, including those that typer adds, such as ``--help``."""
        parameters: list[Any] = super().get_params(ctx)  # type: ignore[misc]
        new = [one for one in parameters if "process_value" not in vars(one)]
        declared = inspect.signature(self.callback).parameters if new and self.callback else {}
        kinds = {name: get_args(one.annotation)[0] for name, one in declared.items()}
        for parameter in new:
            parameter.process_value = _converter(parameter, kinds.get(parameter.name))
        return parameters


def _converter(parameter: Any, kind: object) -> Callable[[Any, Any], Any]:
    convert = parameter.process_value
    takes_strings = kind in (list[str], list[str] | None)

    def process_value(context: Any, value: Any) -> Any:
        omitted = value is parameter.default and not parameter.required
        if parameter.multiple or parameter.nargs != 1:
            if omitted and value is None:
                value = ()
            elif takes_strings and value and isinstance(value, list | tuple):
                value = list(value)
            else:
                return convert(context, value)
        elif not (
            (kind is str and isinstance(value, str))
            or (omitted and (value is None or type(value) is kind))
        ):
            return convert(context, value)
        return parameter.callback(context, parameter, value) if parameter.callback else value

    return process_value
