"""The records of the topics ``__alert_state`` and ``__alert_history``."""
