"""The code that runs in the member process: it bootstraps or joins, serves clients, and changes the member list."""
