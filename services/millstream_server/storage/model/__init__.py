"""The data types and rules of a log. These modules do no I/O."""
