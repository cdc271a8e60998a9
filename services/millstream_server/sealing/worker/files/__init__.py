"""Opens the files of a job, and names the one that has failed."""
