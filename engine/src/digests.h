/* The digests by which a program and the leader check that a transaction has done the same on both.
 * docs/contribute/client-internals.md says how they are used. They detect faults, and are no defence against forgery. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* All rows that a connection has inserted, updated or deleted since `digests_watch`, in their order. */
struct changes {
	int64_t digest;
	bool has_random_rowid;
};

/* Reset `changes`, and keep it up to date. NULL ends that. */
void digests_watch(sqlite3 *db, struct changes *changes);

/* Return a digest of the schema's version, and of the statistics that the query planner has loaded. */
int64_t digests_of_estimates(sqlite3 *db);

/* Return a digest of SQLite's source, and of the way in which the other digests are computed. */
int64_t digests_of_build(void);
