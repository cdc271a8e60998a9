"""The static checks of ``make check``."""
