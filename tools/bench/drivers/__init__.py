"""An application's reads and commits under TLS, beside PostgreSQL. docs/contribute/benchmark.md has the method."""
