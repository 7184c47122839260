/* The *transcript* of a concurrent transaction lists its statements, each with its values, its inputs (inputs.h), its
 * new rowids, and a digest of its outcome: the rows, the error, the row counts and the last rowid.
 *
 * It is recorded from what SQLite runs, so it is complete whichever requests the client has used. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>

struct transcript;

/* Call this before the transaction takes its snapshot. Return NULL without memory. */
struct transcript *transcript_open(const void *database);
/* It must no longer be attached to a connection. NULL is ignored. */
void transcript_close(struct transcript *transcript);

/* Record the statements of this connection, which has loaded its snapshot's schema. Return SQLite's result code. */
int transcript_record(struct transcript *transcript, sqlite3 *db);
void transcript_detach(sqlite3 *db);
bool transcript_is_full(const struct transcript *transcript);
/* Return whether a statement that does not fit, or cannot be repeated, has run since the last call. It is left out. */
bool transcript_take_omission(struct transcript *transcript);

/* Run the statements again, in the write transaction of a connection that has loaded the current schema. Return SQLITE_OK
 * if all had the same outcome. Otherwise the caller must undo them, and SQLITE_BUSY_SNAPSHOT means a conflict. */
int transcript_repeat(struct transcript *transcript, sqlite3 *db);

/* Return whether this is the statement that is being recorded or repeated. */
bool transcript_is_running(const struct transcript *transcript, const sqlite3_stmt *statement);
/* Replace the rowid of a row that this statement inserts. Return SQLite's result code. */
int transcript_choose_rowid(struct transcript *transcript, unsigned root_page, sqlite3_int64 *rowid);
