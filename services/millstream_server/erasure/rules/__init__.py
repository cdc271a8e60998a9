"""The decisions of erasures. These modules are pure."""
