"""The charm's support for jobs: their settings, the systemd services that run them, and restoring their data."""
