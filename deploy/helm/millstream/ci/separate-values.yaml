# A StatefulSet for each role, as in the base of the Kustomize files.
shape: separate
