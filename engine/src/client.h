/* A client of a node, as the files that guard the node see it. lib/dbaccessor/dqlite/engine_guards.py is their caller. */

#pragma once

#include "budget.h"
#include "digests.h"
#include "src/gateway.h"
#include "time_zone.h"

#define EXPORT __attribute__((visibility("default")))

/* Python's part. It runs on the node's threads. */
struct python {
	/* Define the functions of frameworks on a new connection. Return SQLite's result code. */
	int (*define_functions)(sqlite3 *db);
	/* Return whether a client may begin a read transaction, as `reader_gate.Verdict`. */
	int (*admit_reader)(uint64_t client, uint64_t database, unsigned frames);
	/* Check the pages of a database that was loaded from a snapshot. Return SQLite's result code. */
	int (*check_database)(const char *name, const char *vfs);
};

/* Statements of different lanes do not take each other's threads. */
enum lane { LANE_ORDINARY, LANE_APPLICATION_READER, LANE_APPLICATION_WRITER };

/* Where a transaction's statements have run. */
enum path { PATH_LEADER, PATH_MOVED, PATH_REPLICA, PATH_SHARED, PATH_COUNT };

#define MAX_GUESTS 63
#define MAX_MESSAGE_BYTES 512
#define MAX_OUTCOME_BYTES 200
#define CHANGES_FUNCTION "ha_controller_has_changes"
#define COUNT_FUNCTION "ha_controller_shared_count"
#define OUTCOME_FUNCTION "ha_controller_shared_outcome"
#define END_CONCURRENT_FUNCTION "ha_controller_end_concurrent"
#define REPEAT_FUNCTION "ha_controller_repeat"

/* A client's part in a shared commit, until its request is answered. It belongs to shared_commit.c. */
struct share {
	bool runs_alone;
	bool is_included; /* The transaction contains its write, which has these counts. */
	uint64_t last_insert_id;
	uint64_t rows_affected;

	/* Only the host has these. */
	int error;
	bool is_unchanged; /* Its write has changed nothing, and has no mark. */
	uint64_t began_at;
	uint64_t limit_milliseconds;
	raft_io_async_work_cb done;
	unsigned guest_count;
	unsigned included_guests;
	struct client *guests[MAX_GUESTS];
};

/* A client's part in BEGIN CONCURRENT. It belongs to concurrent.c. */
struct concurrent {
	struct transcript *transcript;
	bool is_private; /* The connection's open transaction is adding to the transcript. */
	bool is_complete; /* The transcript is ready to be repeated. */
	bool needs_lock; /* The present statement fails, because it cannot run in a private transaction. */
	bool has_lacked_memory; /* That has just ended the private transaction. */
	struct transcript *repeated; /* The one that is running on this connection, which may be a guest's. */
};

struct client {
	uint64_t id;
	struct gateway *gateway;
	struct account *account;
	char message[MAX_MESSAGE_BYTES]; /* That of the last failure, if it is ours. */

	/* These belong to the client's SQL connection (client_sql.c and confinement.c). */
	sqlite3 *db;
	int64_t max_pages;
	bool is_confined;
	bool runs_own_sql;
	bool runs_shared_sql;
	struct series *compiling_series; /* NULL unless a series is compiling a statement. */
	bool has_own_settings; /* A pragma or a temporary object may change what a statement does. */
	bool is_declared_writer;
	bool forgets_rowid;
	bool reads_indirect_changes;
	int64_t unreported_changes; /* The growth of total_changes() since its last row count. */
	bool reads_sized_text;
	const struct time_zone *time_zone; /* NULL unless the client has declared one. */
	/* A refusal has rolled its transaction back, and it has sent no BEGIN, COMMIT, ROLLBACK or SAVEPOINT since. */
	bool has_lost_transaction;

	/* These belong to client_transactions.c. */
	raft_term term;
	raft_index needed_index;
	struct changes changes;
	enum path path;

	/* These belong to page_copy.c. */
	bool has_written_pages; /* In the open transaction. */
	bool is_import;

	struct concurrent concurrent;
	struct rowids *held_rowids; /* It belongs to concurrent.c too. */

	struct share share;
	struct client *shared_client; /* The one whose shared write runs. */
	/* That of the shared write that runs, if it has RETURNING. Without a mark, it stays until the next one. */
	char outcome[MAX_OUTCOME_BYTES];
	int outcome_bytes;
	uint64_t shared_count; /* The row count of the shared write that runs. */

	/* These belong to the thread of the loop (client_threads.c). */
	queue thread_queue;
	enum lane lane;
	_Atomic bool is_running;
	int (*work)(struct raft_io_async_work *);
	raft_io_async_work_cb done;

	/* These belong to client_reads.c, which guards them with its lock. */
	queue open_queue;
	sqlite3_file *file; /* NULL unless the database is open. */
	uint64_t read; /* The number of its present read, or 0. */
	uint64_t read_to_end;
	bool was_ended;

	/* These belong to the thread of the loop (write_locks.c). */
	raft_time locked_at;
	struct write_lock *listed_lock;
};

extern struct python python;

/* engine/sqlite_appendix.c */
int dbaccessor_has_changes(sqlite3 *db);
int dbaccessor_violates_deferred_keys(sqlite3 *db);
int dbaccessor_is_volatile(sqlite3_stmt *statement);

/* client_sql.c */
int client_sql_set_up(struct client *client, sqlite3 *db, int64_t max_pages);

/* confinement.c */
int confinement_set_up(struct client *client, sqlite3 *db);

/* page_copy.c */
int page_copy_set_up(struct client *client, sqlite3 *db);
/* Set a refusal and return true if the client has read from a database that is being replaced. That stays so until its
 * page cache is emptied. */
bool page_copy_keeps_out(struct client *client);
/* Call this before each commit. It also sets a refusal if the transaction would store a damaged database. */
void page_copy_check(struct client *client);

/* large_transactions.c. Call these on the thread of the loop. The first sets a refusal if it returns false. */
bool large_transactions_admit_part(struct exec *exec);
void large_transactions_explain_limit(struct client *client, const char **message);
/* Replace the message of SQLITE_BUSY if the holder of the write lock is sending parts, or waits for its turn. */
void large_transactions_explain_wait(struct client *client, const char **message);

/* read_only.c */
int read_only_set_up(struct client *client, sqlite3 *db);

/* client_transactions.c */
int client_transactions_set_up(struct client *client, sqlite3 *db);
/* Call this on the thread of the loop, before each statement. */
void client_transactions_note_position(struct client *client);
void client_transactions_end(struct client *client, bool is_committed);

/* shared_commit.c. This is OUTCOME_FUNCTION. A client also learns from its existence that the node shares commits. */
void shared_commit_report_outcome(sqlite3_context *context, int count, sqlite3_value **arguments);
/* This is COUNT_FUNCTION. */
void shared_commit_report_count(sqlite3_context *context, int count, sqlite3_value **arguments);
/* Call the others on the thread of the loop. */
bool shared_commit_is_asked(const struct client *client);
/* Set `host->work` for a request that has got the write lock. Return what to call after that work, instead of `done`. */
raft_io_async_work_cb shared_commit_prepare(struct client *host, raft_io_async_work_cb done);
void shared_commit_check_time(struct client *client);
/* One of these two completes the answer to each request. */
void shared_commit_count(struct client *client, uint64_t *last_insert_id, uint64_t *rows_affected);
void shared_commit_explain(struct client *client, int *code, const char **message);

/* concurrent.c */
int concurrent_set_up(struct client *client, sqlite3 *db);
/* Call this in the thread pool, after each piece of work. Return false if its statement must fail. */
bool concurrent_after_work(struct client *client);
void concurrent_explain(struct client *client, int *code, const char **message);
/* Call this only if the client's connection is closed, or has no private transaction. */
void concurrent_forget(struct client *client);
/* Call this once the client's last write transaction has become visible, or has failed. */
void concurrent_release_rowids(struct client *client);

/* series.c. Both run in the thread pool. The second is the authorizer's test for `compiling_series`. */
int series_run(struct raft_io_async_work *work);
bool series_admits(struct series *series, int action, const char *first, const char *second);

/* client_threads.c */
int client_threads_submit(struct client *client, raft_io_async_work_cb done);

/* client_reads.c. Call these on the thread of the loop. */
void client_reads_add(struct client *client);
void client_reads_remove(struct client *client);
/* Note whether the client reads. Call this whenever a statement starts or ends. */
void client_reads_update(struct client *client);
void client_reads_end_if_asked(struct client *client);

/* write_locks.c. Call these on the thread of the loop: before each statement, at each tick, and at the close. */
void write_locks_note_statement(struct client *client);
void write_locks_update(struct client *client);
void write_locks_remove(struct client *client);

/* Run a statement that the client itself may not send. */
static inline int client_sql_run_own(struct client *client, sqlite3 *db, const char *sql)
{
	client->runs_own_sql = true;
	int code = sqlite3_exec(db, sql, NULL, NULL, NULL);
	client->runs_own_sql = false;
	return code;
}

/* Return a statement's row count. For our own clients, its upper half has the rows that triggers and foreign keys have
 * changed. lib/dbaccessor/dqlite/protocol/results.py reads that. */
static inline uint64_t client_row_count(const struct client *client, uint64_t changes, int64_t total_changes)
{
	int64_t indirect_changes = total_changes - (int64_t)changes;
	bool fits = changes <= INT32_MAX && indirect_changes > 0 && indirect_changes < 1 << 30;

	return client->reads_indirect_changes && fits ? changes | (uint64_t)indirect_changes << 32 : changes;
}

/* Return whether a write would be part of an open transaction, and would not have to wait for the lock. */
static inline bool is_in_write_transaction(const struct client *client)
{
	return client->concurrent.is_private || sqlite3_txn_state(client->db, "main") == SQLITE_TXN_WRITE;
}

static inline bool holds_write_lock(const struct client *client)
{
	const struct leader *leader = client->gateway->leader;
	return leader->db->active_leader == leader;
}
