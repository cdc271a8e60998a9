"""Millstream's server and command line."""

from millstream_server.runtime.system.possessive_groups import repair_possessive_groups

# This must precede every module of the package, because they compile patterns when imported.
repair_possessive_groups()
