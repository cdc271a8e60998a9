"""A broker's part in the archive: it uploads sealed segments, and reads them back."""
