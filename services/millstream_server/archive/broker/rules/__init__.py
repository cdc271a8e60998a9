"""The decisions of the archiver, without I/O."""
