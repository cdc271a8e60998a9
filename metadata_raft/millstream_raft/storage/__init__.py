"""The files of a metadata node: its identity, journal, vote and snapshot."""
