/* Reserves rowids for concurrent transactions, so that two of them never give their new rows the same one.
 *
 * An ordinary insert still takes the largest rowid plus one. So each reservation begins at a multiple of ROWID_STRIDE,
 * and leaves at least half of that free for the ordinary inserts that commit first. Nothing is stored: a database's
 * counters only exist while it has concurrent transactions, which do not outlive their leader. Any thread may call this. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>

#define ROWID_STRIDE 1000

/* The counters of one database. */
struct rowids;

/* A table has a root page in each version of the schema. */
struct table_key {
	unsigned root_page;
	unsigned schema_version;
};

/* Call this before the transaction takes its snapshot. Return NULL without memory. */
struct rowids *rowids_open(const void *database);
/* Call this only after the transaction's commit has become visible, or has failed. */
void rowids_close(struct rowids *rowids);

/* Replace the rowid that SQLite has chosen with a reserved one. Return SQLite's result code. */
int rowids_reserve(struct rowids *rowids, struct table_key key, uint64_t transaction, sqlite3_int64 *rowid);

/* Note that an ordinary insert takes this multiple of ROWID_STRIDE. Return SQLite's result code. */
int rowids_note_taken(const void *database, struct table_key key, sqlite3_int64 rowid);

/* Return whether ordinary inserts may have used a reserved rowid, even for a row that has been deleted since. */
bool rowids_is_overtaken(struct rowids *rowids, struct table_key key, sqlite3_int64 rowid);
