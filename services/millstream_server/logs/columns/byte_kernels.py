"""StringZilla's functions on bytes, with only the kernels that this CPU can run."""

import stringzilla
from stringzilla import contains, count, find, find_first_of, translate, utf8_uncased_fold

__all__ = ["contains", "count", "find", "find_first_of", "translate", "utf8_uncased_fold"]

# The `westmere` kernels of StringZilla 5.3 are compiled with the instruction BLSR, which came only
# with Haswell. On Ivy Bridge and on many Atoms and Celerons, they kill the process with SIGILL.
if "westmere" in stringzilla.__capabilities__ and "haswell" not in stringzilla.__capabilities__:
    stringzilla.reset_capabilities(["serial"])
