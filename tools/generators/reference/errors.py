"""The page of the Python SDK's errors, from their classes."""

import millstream
from millstream import MillstreamError
from tools.generators.reference.markdown import NOTE, table


def page() -> str:
    rows = []
    for name in sorted(millstream._errors.__all__):
        error = getattr(millstream, name)
        if "code" not in vars(error) or error is MillstreamError:
            continue
        retriable = "yes" if error.retriable else "no"
        if error.refresh_metadata:
            retriable = "yes, after a metadata refresh"
        if error.fatal:
            retriable = "no, fatal"
        meaning = " ".join((error.__doc__ or "").partition("\n\n")[0].split())
        rows.append((f"`{name}`", retriable, "yes" if error.indeterminate else "no", meaning))
    return f"""\
# Errors

{NOTE}

The [Python SDK](../programs/python.md) raises these subclasses of `MillstreamError`. After a *retriable* error, the same call may succeed. After an
*indeterminate* error, the call may have taken effect. After a *fatal* error, create a new client.

The table shows the usual values. An individual error can differ, so check its attributes `retriable`, `indeterminate` and `fatal`.

{table(("error", "retriable", "indeterminate", "meaning"), rows)}"""
