"""Keeps the policies of version 0.5.0 from removing further lines, or from masking fewer. No I/O.

Take a drop of ``NOT level>=warning`` and another of ``level=info``, and a JSON access line with the
status 200. The line is INFO today, and had no level then. The first policy must go on dropping it,
and the second must keep it, so it is not enough to know that a line is read differently.

``candidates`` finds the lines that may differ. For each, ``FormerLine`` undoes the corrections of
formats, ``values`` lists the values that a field may have had, and ``conditions`` tries them. In
doubt, a line is kept and masked.
"""
