"""Creates backups on demand or on a schedule, and stores them on the unit and in an S3 bucket."""
