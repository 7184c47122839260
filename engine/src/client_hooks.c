/* Applies the node's limits to every client, whatever the client sends or leaves out.
 *
 * libdqlite calls these hooks (`struct clientHooks` in its config.h). lib/dbaccessor/dqlite/workarounds/size_limits.py
 * chooses the limits, which hold for all nodes of the process. */

#include <stdio.h>
#include <stdlib.h>

#include "client.h"
#include "database_load.h"
#include "src/conn.h"
#include "src/server.h"
#include "src/utils.h"
#include "src/vfs.h"

/* As in lib/dbaccessor/errors.py. */
#define RUNAWAY (SQLITE_IOERR | 100 << 8)
#define READER_ENDED (SQLITE_IOERR | 101 << 8)
/* As in lib/dbaccessor/dqlite/protocol/wire.py. */
#define FOLLOWS_LOCK 3
#define REFRESHES 5

struct python python;

static _Atomic int64_t database_limit_bytes;
static _Atomic int64_t value_limit_bytes;
static _Atomic bool value_limit_covers_database;

static int on_connect(struct gateway *gateway)
{
	static _Atomic uint64_t last_id;
	struct client *client = calloc(1, sizeof *client);

	if (client == NULL || (client->account = budget_open_account()) == NULL) {
		free(client);
		return DQLITE_NOMEM;
	}
	client->id = ++last_id;
	client->gateway = gateway;
	gateway->host = client;
	return DQLITE_OK;
}

static void on_disconnect(struct gateway *gateway)
{
	struct client *client = gateway->host;
	concurrent_forget(client);
	concurrent_release_rowids(client);
	budget_close_account(client->account);
	free(client);
}

static bool on_resize(void *gateway, ptrdiff_t bytes)
{
	struct client *client = ((struct gateway *)gateway)->host;
	return budget_charge(client->account, bytes);
}

static int on_open(struct gateway *gateway, struct db *database)
{
	struct client *client = gateway->host;
	struct leader *leader = gateway->leader;
	struct account *account = client->account;

	/* SQLite parses the schema now. */
	budget_enter(account, NULL, NULL);
	int code = leader__init(leader, database, gateway->raft);
	budget_leave(account);
	if (code != SQLITE_OK) {
		return account->refusal == NOT_REFUSED ? code : SQLITE_NOMEM;
	}
	account->refusal = NOT_REFUSED; /* SQLite has done without that memory. */
	code = client_sql_set_up(client, leader->conn, database_limit_bytes / gateway->config->vfs.page_size);
	if (code == SQLITE_OK) {
		code = database_load_set_up(leader);
	}
	if (code != SQLITE_OK) {
		database->leaders--;
		sqlite3_close(leader->conn);
		return code;
	}
	if (page_copy_keeps_out(client)) { /* Only a statement that reads the database is refused. */
		account->refusal = NOT_REFUSED;
		sqlite3_db_release_memory(leader->conn);
	}
	client_reads_add(client);
	return SQLITE_OK;
}

static void on_close(struct gateway *gateway)
{
	client_reads_remove(gateway->host);
	write_locks_remove(gateway->host);
}

/* If a query's mark asks for it, load the present schema before the query is compiled. Return false after an error.
 * lib/dbaccessor/dqlite/protocol/pipeline.py says why. */
static bool refresh_schema(struct exec *exec)
{
	const struct conn *conn = CONTAINER_OF(exec->data, struct conn, gateway);
	bool is_asked = conn->request.type == DQLITE_REQUEST_QUERY_SQL && conn->request.extra == REFRESHES;

	if (is_asked && exec->stmt == NULL &&
	    sqlite3_exec(exec->leader->conn, "SELECT 1 FROM sqlite_schema LIMIT 0", NULL, NULL, NULL) != SQLITE_OK) {
		exec->status = RAFT_ERROR;
		return false;
	}
	return true;
}

/* A client sends a transaction's first statement before it knows whether BEGIN has succeeded. Return false if it has not,
 * because the statement would then commit by itself. */
static bool has_expected_lock(struct exec *exec)
{
	const struct conn *conn = CONTAINER_OF(exec->data, struct conn, gateway);

	if (conn->request.extra == FOLLOWS_LOCK && !is_in_write_transaction(conn->gateway.host)) {
		exec->status = RAFT_BUSY;
		return false;
	}
	return true;
}

/* This runs in the thread pool. */
static int run_within_budget(struct raft_io_async_work *work)
{
	struct exec *exec = work->data;
	struct client *client = ((struct gateway *)exec->data)->host;
	sqlite3 *db = exec->leader->conn;
	bool is_in_transaction = !sqlite3_get_autocommit(db);

	/* The authorizer does not see a BEGIN that was prepared earlier. */
	client->has_lost_transaction &= !is_in_transaction;
	bool relies_on_transaction = is_in_transaction || client->has_lost_transaction;
	budget_enter(client->account, db, &exec->leader->aborting);
	int64_t earlier_changes = sqlite3_total_changes64(db);
	int result = has_expected_lock(exec) && refresh_schema(exec) ? client->work(work) : SQLITE_ERROR;
	budget_suspend();
	bool is_kept_out = page_copy_keeps_out(client);
	if (client->work != series_run) { /* A series reports its own changes. */
		client->unreported_changes += sqlite3_total_changes64(db) - earlier_changes;
	}
	if (client->account->refusal != NOT_REFUSED) {
		/* SQLite may have undone all, a part or nothing, and may report another error, or none. */
		result = SQLITE_NOMEM;
		exec->status = RAFT_NOMEM;
		sqlite3_reset(exec->stmt);
		if (!sqlite3_get_autocommit(db)) {
			client_sql_run_own(client, db, "ROLLBACK");
		}
		client->has_lost_transaction = relies_on_transaction;
	}
	if (!concurrent_after_work(client) && exec->status == RAFT_OK) {
		result = SQLITE_ERROR;
		exec->status = RAFT_ERROR;
		sqlite3_reset(exec->stmt);
	}
	if (is_kept_out || budget_is_tight()) {
		sqlite3_db_release_memory(db);
	}
	budget_leave(client->account);
	return result;
}

static int on_submit(struct gateway *gateway, raft_io_async_work_cb done)
{
	struct client *client = gateway->host;

	if (client->file != NULL) {
		int64_t database_bytes = (int64_t)VfsPageCount(client->file) * gateway->config->vfs.page_size;
		int64_t value_bytes = value_limit_bytes;
		if (value_limit_covers_database && database_bytes > value_bytes) {
			value_bytes = database_bytes;
		}
		/* SQLite lowers this to its own maximum. */
		sqlite3_limit(gateway->leader->conn, SQLITE_LIMIT_LENGTH,
			      value_bytes > INT_MAX ? INT_MAX : (int)value_bytes);
		budget_cover_database(database_bytes);
	}
	client->concurrent.needs_lock = false;
	client_transactions_note_position(client);
	write_locks_note_statement(client);
	client->work = gateway->req->type == DQLITE_REQUEST_SERIES ? series_run : gateway->work.work;
	if (shared_commit_is_asked(client)) {
		done = shared_commit_prepare(client, done);
	}
	gateway->work.work = run_within_budget;
	return client_threads_submit(client, done);
}

static void on_tick(struct gateway *gateway)
{
	shared_commit_check_time(gateway->host);
	write_locks_update(gateway->host);
	client_reads_end_if_asked(gateway->host);
}

static void on_finished(struct exec *exec)
{
	struct client *client = ((struct gateway *)exec->data)->host;

	database_load_note_statement(exec);
	if (client->held_rowids != NULL && sqlite3_txn_state(exec->leader->conn, "main") != SQLITE_TXN_WRITE) {
		concurrent_release_rowids(client);
	}
}

static void on_count(struct gateway *gateway, uint64_t *last_insert_id, uint64_t *rows_affected)
{
	struct client *client = gateway->host;

	*rows_affected = client_row_count(client, *rows_affected, client->unreported_changes);
	client->unreported_changes = 0;
	shared_commit_count(client, last_insert_id, rows_affected);
}

/* The refusal rolls the transaction back, because a write with RETURNING has made its changes by now. */
static bool on_admit_nul(struct gateway *gateway)
{
	struct client *client = gateway->host;

	if (!client->reads_sized_text) {
		client->account->refusal = REFUSED_FOR_NUL;
	}
	return client->reads_sized_text;
}

static void on_refuse_write(struct gateway *gateway)
{
	struct client *client = gateway->host;
	client->account->refusal = REFUSED_AS_READ_ONLY;
}

static void explain_refusal(struct client *client, int *code, const char **message)
{
	long long limit_mib = budget_bytes() >> 20;

	switch (client->account->refusal) {
	case NOT_REFUSED:
		return;
	case REFUSED_AS_ABORTED:
		*code = SQLITE_INTERRUPT;
		*message = sqlite3_errstr(*code);
		return;
	case REFUSED_AS_READ_ONLY:
		*code = SQLITE_READONLY;
		*message = "attempt to write a readonly database: this client's certificate only permits reading";
		return;
	case REFUSED_AFTER_ROLLBACK:
		*code = SQLITE_INTERRUPT;
		*message = "an earlier error has rolled the transaction back";
		return;
	case REFUSED_DURING_REPLACEMENT:
		*code = SQLITE_INTERRUPT; /* A client repeats the transaction after this code. */
		/* Clients match the part before the colon, so never reword it. */
		*message = "the database is being replaced: if its import or restore is no longer running, repeat it";
		return;
	case REFUSED_FOR_TRANSACTION:
		*code = RUNAWAY;
		large_transactions_explain_limit(client, message);
		return;
	case REFUSED_FOR_OTHER_COMMITS:
		*code = SQLITE_INTERRUPT; /* A client repeats the transaction after this code. */
		*message = "the transaction was rolled back, because other databases wrote too much while it was being"
			   " replicated: repeat it when there are fewer writes";
		return;
	case REFUSED_FOR_NUL:
		*message = "the result contains text with NUL, which this client cannot receive: upgrade dbaccessor, or"
			   " CAST the value AS BLOB";
		return;
	case REFUSED_FOR_PAGES:
		*code = SQLITE_ERROR;
		*message = "the transaction was rolled back, because its pages would damage the database: see the"
			   " leader's log";
		return;
	case REFUSED_FOR_STACK:
		snprintf(client->message, sizeof client->message,
			 "the statement needs more than the limit of %d MiB of stack: " STACK_REMEDY,
			 MAX_STACK_BYTES >> 20);
		break;
	case REFUSED_FOR_OWN_MEMORY:
		snprintf(
		    client->message, sizeof client->message,
		    "the statement needs more memory than the leader's limit of %lld MiB for all statements: check its"
		    " joins, aggregates and recursions, or raise max-value-mib on all members, which raises this limit",
		    limit_mib);
		break;
	case REFUSED_FOR_OTHERS_MEMORY:
		*code = SQLITE_INTERRUPT; /* A client repeats the transaction after this code. */
		snprintf(
		    client->message, sizeof client->message,
		    "other connections use the leader's limit of %lld MiB of memory for all statements: run fewer large"
		    " statements at once, or raise max-value-mib on all members, which raises this limit",
		    limit_mib);
		break;
	}
	*message = client->message;
}

static void on_explain(struct gateway *gateway, int *code, const char **message)
{
	struct client *client = gateway->host;

	client->unreported_changes = 0;
	shared_commit_explain(client, code, message);
	concurrent_explain(client, code, message);
	if (*code == SQLITE_NOMEM) {
		explain_refusal(client, code, message);
	} else if (*code == SQLITE_CONSTRAINT_COMMITHOOK) {
		large_transactions_explain_limit(client, message);
	} else if (*code == SQLITE_BUSY) {
		large_transactions_explain_wait(client, message);
	}
	client->account->refusal = NOT_REFUSED;
	if (client->was_ended && (*code == SQLITE_INTERRUPT || *code == SQLITE_NOTFOUND)) {
		*code = READER_ENDED;
		*message = "the leader has ended this read, because it kept the write-ahead log from being emptied";
	}
}

/* Any thread may call this at any time. Call it before the first node starts. */
EXPORT void dbaccessor_set_limits(int64_t memory_bytes, int64_t transaction_bytes, int64_t database_bytes,
				  int64_t value_bytes, bool value_covers_database)
{
	budget_set_limits(memory_bytes, transaction_bytes);
	database_limit_bytes = database_bytes;
	value_limit_bytes = value_bytes;
	value_limit_covers_database = value_covers_database;
}

/* Call this before the node starts. `callbacks` must be the same for all nodes. */
EXPORT void dbaccessor_guard_node(dqlite_node *node, const struct python *callbacks)
{
	static const struct clientHooks hooks = {
		.connect = on_connect,
		.disconnect = on_disconnect,
		.resize = on_resize,
		.open = on_open,
		.close = on_close,
		.submit = on_submit,
		.tick = on_tick,
		.explain = on_explain,
		.count = on_count,
		.finished = on_finished,
		.admit_nul = on_admit_nul,
		.refuse_write = on_refuse_write,
		.admit_part = large_transactions_admit_part,
	};
	python = *callbacks;
	budget_start();
	node->config.client_hooks = &hooks;
	node->config.check_database = python.check_database;
}
