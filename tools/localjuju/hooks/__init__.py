"""The context of a running hook, and the hook commands."""
