"""Formats counts and sizes for people."""


def counted(number: int, noun: str) -> str:
    """Return a number and a noun, such as ``1 hit`` or ``2,000 hits``."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def format_size(size_bytes: int) -> str:
    """Return a size in its largest decimal unit, such as ``1.2 MB`` or ``340 MB``."""
    size, unit = float(size_bytes), "bytes"
    for larger in ("kB", "MB", "GB", "TB"):
        if size >= 1000:
            size, unit = size / 1000, larger
    return f"{size:.0f} {unit}" if unit == "bytes" or size >= 100 else f"{size:.1f} {unit}"
