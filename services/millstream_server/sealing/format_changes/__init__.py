"""Finds the rows of a sealed file that a change of the log formats makes *outdated*.

A file's columns and summaries follow from the table of formats that its writer had. The file has a
``recording`` of that table's ``definition``. A reader with another table lists the ``changes``.
The text index and the ``starts`` of the texts clear most row groups, and the others are
``doubtful_groups``. Only their lines are read, to find the ``outdated_rows``. The parsers that
users define are recorded too, and ``parser_changes`` treats their differences in the same way.
The ``service_names`` let a search for one service ignore the changed parser of another.
"""
