"""``make overload``: nodes under ten times the load that they can take."""
