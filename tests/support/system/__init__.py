"""The test environment: namespaces, processes, shells and third-party servers."""
