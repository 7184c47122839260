"""Runs in the application: starts its member's process, supervises it, and detaches from it at exit."""
