/* Reserves rowids for concurrent transactions, so that two of them never give their new rows the same one.
 *
 * An ordinary insert still takes the largest rowid plus one. So each reservation begins at a multiple of ROWID_STRIDE,
 * and leaves at least half of that free for the ordinary inserts that commit first. Nothing is stored: a database's
 * counters only exist while transactions use them. A table is known by its root page. Any thread may call this. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>

#define ROWID_STRIDE 1000

/* The counters of one database. */
struct rowids;

/* Call this before the transaction takes its snapshot, or before an ordinary one takes an id. Return NULL without memory. */
struct rowids *rowids_open(const void *database);
/* Call this only after the transaction's commit has become visible, or has failed. */
void rowids_close(struct rowids *rowids);

/* Replace the rowid that SQLite has chosen with a reserved one. Return SQLite's result code. */
int rowids_reserve(struct rowids *rowids, unsigned root_page, uint64_t transaction, sqlite3_int64 *rowid);

/* Note that an ordinary insert takes this multiple of ROWID_STRIDE. Return SQLite's result code. */
int rowids_note_taken(struct rowids *rowids, unsigned root_page, sqlite3_int64 rowid);

/* Return whether ordinary inserts may have used a reserved rowid, even for a row that has been deleted since. */
bool rowids_is_overtaken(struct rowids *rowids, unsigned root_page, sqlite3_int64 rowid);
