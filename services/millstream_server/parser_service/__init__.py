"""The public ``ParserService``, which stores, lists and tests the parsers that users define.

It needs searches and policies, which themselves apply parsers. The code that compiles and applies a
parser therefore lies below both, in ``logs.parsers``.
"""
