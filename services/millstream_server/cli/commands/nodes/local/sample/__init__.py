"""The logs of a made-up web shop, for ``millstream up --sample``."""
