"""Access to the operating system: clock, files, threads, memory and file descriptors."""
