"""Programs that tests run as processes: `python -m programs.NAME`."""
