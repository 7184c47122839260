/* The leader's part in BEGIN CONCURRENT. lib/dbaccessor/client/core/concurrent.py calls these SQL functions.
 *
 * 1. `ha_controller_begin_concurrent` begins a *private* transaction on the client's own connection (patches/sqlite/0040).
 *    libdqlite sees only a reader, and the client's limits apply as always. The statements go into a transcript.
 * 2. `ha_controller_end_concurrent` rolls that transaction back, and keeps the transcript. Any other end discards it.
 * 3. REPEAT_FUNCTION runs the transcript under the write lock, in a shared commit or in the client's own transaction. */

#include "client.h"
#include "rowids.h"
#include "src/vfs.h"
#include "transcript.h"

/* As in lib/dbaccessor/errors.py. */
#define NEEDS_LOCK (SQLITE_ERROR | 100 << 8)
/* As in `reader_gate.Verdict`. */
enum { ENTER, WAIT };

#define LOAD_SCHEMA "SELECT 1 FROM sqlite_schema LIMIT 0"

/* engine/sqlite_appendix.c */
int dbaccessor_set_private(sqlite3 *db, int is_private);
void dbaccessor_choose_rowids(sqlite3 *db, int (*choose)(void *, sqlite3_stmt *, unsigned, sqlite3_int64 *),
			      void *data);
int dbaccessor_is_lone_call(sqlite3_context *context);

void concurrent_forget(struct client *client)
{
	transcript_close(client->concurrent.transcript);
	client->concurrent = (struct concurrent){ 0 };
}

/* Keep the counters for as long as this client has the write lock. A snapshot that begins meanwhile lacks its rows. */
static bool hold_rowids(struct client *client)
{
	if (client->held_rowids == NULL) {
		client->held_rowids = rowids_open(client->gateway->leader->db);
	}
	return client->held_rowids != NULL;
}

void concurrent_release_rowids(struct client *client)
{
	if (client->held_rowids != NULL) {
		rowids_close(client->held_rowids);
		client->held_rowids = NULL;
	}
}

/* Return false if the private transaction is still open. */
static bool leave(struct client *client)
{
	if (!sqlite3_get_autocommit(client->db) || !dbaccessor_set_private(client->db, false)) {
		return false;
	}
	transcript_detach(client->db);
	client->concurrent.is_private = false;
	return true;
}

static int enter(struct client *client)
{
	struct concurrent *concurrent = &client->concurrent;

	concurrent->transcript = transcript_open(client->gateway->leader->db);
	if (concurrent->transcript == NULL) {
		return SQLITE_NOMEM;
	}
	concurrent->is_private = dbaccessor_set_private(client->db, true);
	int code = concurrent->is_private ? client_sql_run_own(client, client->db, "BEGIN; " LOAD_SCHEMA)
					  : SQLITE_MISUSE;
	if (code == SQLITE_OK) {
		code = transcript_record(concurrent->transcript, client->db);
	}
	if (code != SQLITE_OK) {
		client_sql_run_own(client, client->db, "ROLLBACK");
	}
	return code;
}

/* The snapshot keeps the write-ahead log from being emptied, so it passes the reader gate. Where a reader would have to
 * commit or to give up, this client takes the lock instead. A read-only one then gets the usual error. */
static int admit(struct client *client)
{
	const struct leader *leader = client->gateway->leader;
	sqlite3_file *file;

	if (!leader->read_only) {
		sqlite3_file_control(client->db, "main", SQLITE_FCNTL_FILE_POINTER, &file);
		int verdict = python.admit_reader(client->id, (uintptr_t)leader->db, VfsFrameCount(file));
		if (verdict == ENTER || verdict == WAIT) {
			return verdict == ENTER ? SQLITE_OK : SQLITE_BUSY;
		}
	}
	client->concurrent.needs_lock = true;
	return SQLITE_ERROR;
}

static void begin_concurrent(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);

	if (client->concurrent.is_private || !sqlite3_get_autocommit(client->db) || !dbaccessor_is_lone_call(context)) {
		sqlite3_result_error(context, "cannot start a transaction within a transaction", -1);
		return;
	}
	concurrent_forget(client);
	int code = admit(client);
	if (code != SQLITE_OK || (code = enter(client)) != SQLITE_OK) {
		sqlite3_result_error_code(context, code);
	}
}

/* A client may call this again before it retries a commit, and then it does nothing. */
static void end_concurrent(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);

	if (client->concurrent.is_private && dbaccessor_is_lone_call(context) &&
	    client_sql_run_own(client, client->db, "ROLLBACK") == SQLITE_OK) {
		client->concurrent.is_complete = leave(client);
	}
}

static void repeat(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *host = sqlite3_user_data(context);
	struct client *client = host->runs_shared_sql ? host->shared_client : host;

	if (!client->concurrent.is_complete || !dbaccessor_is_lone_call(context) || sqlite3_get_autocommit(host->db) ||
	    sqlite3_txn_state(host->db, "main") != SQLITE_TXN_WRITE) {
		sqlite3_result_error(context, "there is no concurrent transaction to repeat under the write lock", -1);
		return;
	}
	int code = hold_rowids(host) ? client_sql_run_own(host, host->db, LOAD_SCHEMA) : SQLITE_NOMEM;
	if (code == SQLITE_OK) {
		host->concurrent.repeated = client->concurrent.transcript;
		code = transcript_repeat(client->concurrent.transcript, host->db);
		host->concurrent.repeated = NULL;
	}
	if (!host->runs_shared_sql) { /* A shared commit may have to run it again. */
		if (code != SQLITE_OK) {
			client_sql_run_own(host, host->db, "ROLLBACK");
		}
		concurrent_forget(host);
	}
	if (code != SQLITE_OK) {
		sqlite3_result_error_code(context, code);
	}
}

/* Rows that triggers and modules insert get SQLite's own rowids at COMMIT. A watch relies on their order. */
static int choose_rowid(void *data, sqlite3_stmt *statement, unsigned root_page, sqlite3_int64 *rowid)
{
	struct client *client = data;
	const struct concurrent *concurrent = &client->concurrent;
	struct transcript *transcript = concurrent->is_private ? concurrent->transcript : concurrent->repeated;

	if (transcript != NULL && transcript_is_running(transcript, statement)) {
		return transcript_choose_rowid(transcript, root_page, rowid);
	}
	if (concurrent->is_private || *rowid % ROWID_STRIDE != 0) {
		return SQLITE_OK;
	}
	return hold_rowids(client) ? rowids_note_taken(client->held_rowids, root_page, *rowid) : SQLITE_NOMEM;
}

bool concurrent_after_work(struct client *client)
{
	struct concurrent *concurrent = &client->concurrent;

	if (!concurrent->is_private) {
		return true;
	}
	bool has_omission = transcript_take_omission(concurrent->transcript);
	if (leave(client)) {
		concurrent_forget(client);
		concurrent->has_lacked_memory = client->account->refusal == REFUSED_FOR_OWN_MEMORY;
	}
	concurrent->needs_lock |= has_omission && concurrent->is_private;
	return !has_omission;
}

void concurrent_explain(struct client *client, int *code, const char **message)
{
	if (client->concurrent.needs_lock && client->account->refusal == NOT_REFUSED) {
		*code = NEEDS_LOCK;
		*message = "this statement cannot run in a concurrent transaction: use BEGIN IMMEDIATE";
	} else if (client->concurrent.has_lacked_memory && *code == SQLITE_NOMEM) {
		client->account->refusal = NOT_REFUSED;
		*message =
		    "the concurrent transaction needs more memory than the leader's limit for all statements, which"
		    " includes its changed pages: use BEGIN IMMEDIATE";
	} else if (*code == SQLITE_BUSY_SNAPSHOT && client->concurrent.is_complete) {
		concurrent_forget(client);
	}
	client->concurrent.needs_lock = false;
	client->concurrent.has_lacked_memory = false;
}

static const struct {
	const char *name;
	void (*call)(sqlite3_context *, int, sqlite3_value **);
} FUNCTIONS[] = {
	{ "ha_controller_begin_concurrent", begin_concurrent },
	{ END_CONCURRENT_FUNCTION, end_concurrent },
	{ REPEAT_FUNCTION, repeat },
};

int concurrent_set_up(struct client *client, sqlite3 *db)
{
	int code = SQLITE_OK;

	concurrent_forget(client);
	concurrent_release_rowids(client);
	dbaccessor_choose_rowids(db, choose_rowid, client);
	for (size_t n = 0; n < sizeof FUNCTIONS / sizeof *FUNCTIONS && code == SQLITE_OK; n++) {
		code = sqlite3_create_function(db, FUNCTIONS[n].name, 0, SQLITE_UTF8 | SQLITE_DIRECTONLY, client,
					       FUNCTIONS[n].call, NULL, NULL);
	}
	return code;
}
