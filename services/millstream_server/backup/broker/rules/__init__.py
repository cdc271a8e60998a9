"""The decisions of cuts and of the continuous backup. These modules are pure."""
