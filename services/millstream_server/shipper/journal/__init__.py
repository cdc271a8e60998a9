"""Ships the systemd journal.

``journalctl`` runs the program of that name, which prints each entry as JSON. ``printed_lines``
bounds its binary values, ``entries`` converts it to the line that is stored, and ``source`` sends
the lines. A *cursor* is journalctl's name for one entry. The cursor of the last acknowledged entry
is stored, and the next run continues there.
"""
