"""The requests that write and read the partitions of this broker."""
