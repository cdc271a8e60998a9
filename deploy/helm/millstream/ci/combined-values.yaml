# The default: three nodes with all roles.
shape: combined
