"""The command `dbaccessor`: status, SQL, backups, import and export for a service that embeds a member."""
