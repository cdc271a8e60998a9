"""The campaign for ``Producer.process``."""
