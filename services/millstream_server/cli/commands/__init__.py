"""The functions of the commands. Their docstrings are the help texts that users see."""
