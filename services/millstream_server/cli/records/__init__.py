"""The positions and output formats of records, which the commands of several subjects share."""
