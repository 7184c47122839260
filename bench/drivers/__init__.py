"""One caller's reads and commits through each of our interfaces, beside PostgreSQL and bare libdqlite."""
