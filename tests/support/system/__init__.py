"""The test's surroundings: namespaces, processes, shells, and other people's servers."""
