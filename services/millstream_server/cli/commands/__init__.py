"""The commands and their parts, in one package for each subject.

``command_tree`` names the function of each command. Its docstring is the help text that users see.
"""
