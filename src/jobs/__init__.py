"""What the charm gives to jobs: their settings, and the services of systemd in which they run."""
