"""Runs a pipeline on many lines at once, with the results of ``Pipeline.process``. Only workers
import this package. No I/O."""
