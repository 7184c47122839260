"""The charm's support for jobs: their settings, and the systemd services that run them."""
