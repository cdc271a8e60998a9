"""Lists the fields of the lines that match a query, with their most frequent values.

A listing counts every matching line, either by its row group's tally block or by parsing it. Each
scan keeps its frequent values, and reports the largest count that it dropped. The error of a value
is the sum of those counts over the scans that lacked it.
"""
