"""Ships log files: finds them, follows their rotation, and remembers what was sent."""
