"""Agent.conf, the caller that dials and logs in, and the updater of the addresses."""
