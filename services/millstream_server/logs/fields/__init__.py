"""The only code that interprets a record as a log line. No I/O.

Reading a field has two steps. The *extraction* lists each occurrence of the field's names, with its
location in the record. It exists for one line (``occurrences``) and for many (``bulk``), and
chooses nothing. ``precedence`` then decides which occurrences are the line's own values.
"""
