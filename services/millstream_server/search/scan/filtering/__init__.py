"""Evaluates a filter on many lines at once. Only workers import this package. No I/O.

A ``MatchVerdict`` from here never contradicts ``Term.matches``. When in
doubt, it leaves a line *open*, which means possible but not certain.
"""
