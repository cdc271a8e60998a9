"""The state that a broker's uploads, repairs and continuous backup share."""
