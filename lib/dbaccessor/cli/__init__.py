"""The `dbaccessor` command: status, SQL, backups, import and export for a service that embeds a member."""
