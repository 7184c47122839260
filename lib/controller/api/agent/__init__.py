"""The agent's side of the API: agent.conf, the caller that dials and logs in, and the address updater."""
