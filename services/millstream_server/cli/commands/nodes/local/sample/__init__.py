"""The logs and spans of a made-up web shop, for ``millstream up --sample``."""
