"""The templates of ``line_format`` and ``label_format``, in the language of Go's ``text/template``.

``parser`` turns a template into ``nodes``, which ``rendering`` evaluates for one line. No I/O.
"""
