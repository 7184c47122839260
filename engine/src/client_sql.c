/* Sets up the SQLite connection of a client: its settings, its hooks, and the functions that our own client calls. */

#include <stdio.h>

#include "client.h"
#include "src/vfs.h"

/* SQLite 3.53 turns a real into text with up to 17 digits, and 3.40 with 15. An index on such a text would lose its
 * rows in an upgrade, and members would disagree. */
#define REAL_DIGITS 15

/* `cache_spill` keeps all changed pages in memory until COMMIT, because libdqlite cannot take back a part of those
 * that were written earlier. Unlike OFF, a number lets temporary tables go to disk.
 * `secure_delete` overwrites deleted rows only in pages that are written anyway, so that emptying a table is small. */
#define PRAGMAS                                 \
	"PRAGMA main.cache_spill = 2147483647;" \
	"PRAGMA secure_delete = FAST;"          \
	"PRAGMA max_page_count = %lld"

/* SQLite asks `must_end` after this many instructions. */
#define PROGRESS_STEPS 32

/* SQLite goes on after some failed allocations, for example in a JSON aggregate. */
static int must_end(void *data)
{
	struct client *client = data;
	return !client->runs_own_sql && (client->gateway->leader->aborting || client->account->refusal != NOT_REFUSED);
}

static void forget_rowid(void *data)
{
	struct client *client = data;
	if (client->forgets_rowid) {
		sqlite3_set_last_insert_rowid(client->db, 0);
	}
}

/* Return true to roll the transaction back. */
static int before_commit(void *data)
{
	struct client *client = data;

	if (client->concurrent.is_private) {
		return true;
	}
	forget_rowid(client);
	client->has_own_settings |= sqlite3_txn_state(client->db, "temp") == SQLITE_TXN_WRITE;
	if (client->has_lost_transaction) {
		/* The client has sent this statement as a part of that transaction, before it knew. */
		client->account->refusal = REFUSED_AFTER_ROLLBACK;
	}
	page_copy_check(client);
	/* The commit copies the changed pages, which now become the database's. */
	budget_suspend();
	bool is_refused = client->account->refusal != NOT_REFUSED ||
			  dbaccessor_written_bytes(client->db) > budget_transaction_bytes();
	client_transactions_end(client, !is_refused);
	return is_refused;
}

static void after_rollback(void *data)
{
	struct client *client = data;

	client->has_written_pages = false;
	forget_rowid(client);
	client_transactions_end(client, false);
}

/* Keep all free pages, so that a commit never shrinks its database as a side effect. SQLite asks this only under
 * `auto_vacuum = FULL`, which databases imported by version 0.4.0 or earlier may have. */
static unsigned count_pages_to_vacuum(void *data, const char *schema, unsigned pages, unsigned free_pages,
				      unsigned size)
{
	(void)data, (void)schema, (void)pages, (void)free_pages, (void)size;
	return 0;
}

/* Takes the client's time zone. A client that calls this also reads DQLITE_SIZED_TEXT, and gets the values of BOOLEAN
 * and date columns as they are stored. Clients of 0.11.0 require the result 1. */
static void take_reader_token(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count;
	struct client *client = sqlite3_user_data(context);
	const void *periods = sqlite3_value_blob(arguments[0]);

	int code = time_zone_set(client->db, periods, sqlite3_value_bytes(arguments[0]));
	client->time_zone = time_zone_of(client->db);
	if (code == SQLITE_OK) {
		code = sqlite3_set_clientdata(client->db, "plain_values", client, NULL);
	}
	if (code != SQLITE_OK) {
		sqlite3_result_error_code(context, code);
		return;
	}
	client->reads_sized_text = true;
	sqlite3_result_int(context, 1);
}

static void take_writer_token(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	struct client *client = sqlite3_user_data(context);
	client->is_declared_writer = true;
	take_reader_token(context, count, arguments);
}

/* See `protocol` in lib/dbaccessor/dqlite/protocol/base_connection.py. */
static void report_protocol(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);
	client->reads_indirect_changes = true;
	sqlite3_result_int(context, 1);
}

/* See lib/dbaccessor/sql/result_columns.py. With a second argument, this returns the declared types, not the names. */
static void describe_columns(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	sqlite3 *db = sqlite3_context_db_handle(context);
	const char *sql = (const char *)sqlite3_value_text(arguments[0]);
	sqlite3_stmt *statement = NULL;

	if (sqlite3_prepare_v2(db, sql == NULL ? "" : sql, -1, &statement, NULL) == SQLITE_NOMEM) {
		sqlite3_result_error_nomem(context);
	}
	if (statement == NULL) {
		return;
	}
	sqlite3_str *texts = sqlite3_str_new(db);
	for (int column = 0; column < sqlite3_column_count(statement); column++) {
		const char *text = (count == 1 ? sqlite3_column_name : sqlite3_column_decltype)(statement, column);
		sqlite3_str_appendchar(texts, column > 0, '\0');
		sqlite3_str_appendall(texts, text == NULL ? "" : text);
	}
	sqlite3_finalize(statement);
	if (sqlite3_str_errcode(texts) == SQLITE_OK) {
		const char *value = sqlite3_str_value(texts);
		sqlite3_result_blob(context, value == NULL ? "" : value, sqlite3_str_length(texts), SQLITE_TRANSIENT);
	} else {
		sqlite3_result_error_code(context, sqlite3_str_errcode(texts));
	}
	sqlite3_free(sqlite3_str_finish(texts));
}

/* A client calls this between the statements of several callers, which it commits together. */
static void check_deferred(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	forget_rowid(sqlite3_user_data(context)); /* The next statement is another caller's. */
	if (dbaccessor_violates_deferred_keys(sqlite3_context_db_handle(context))) {
		/* Clients of other versions match this text, so never reword it. */
		sqlite3_result_error(context, "FOREIGN KEY constraint failed", -1);
	}
}

/* See lib/dbaccessor/sql/marks.py. */
static void report_changes(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	sqlite3_result_int(context, dbaccessor_has_changes(sqlite3_context_db_handle(context)));
}

/* See lib/dbaccessor/sql/counters.py. */
static void set_rowid(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count;
	struct client *client = sqlite3_user_data(context);
	client->forgets_rowid = true;
	sqlite3_set_last_insert_rowid(sqlite3_context_db_handle(context), sqlite3_value_int64(arguments[0]));
}

/* See lib/dbaccessor/dqlite/workarounds/reader_gate.py. */
static void admit_reader(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);
	sqlite3_file *file;

	sqlite3_file_control(sqlite3_context_db_handle(context), "main", SQLITE_FCNTL_FILE_POINTER, &file);
	uintptr_t database = (uintptr_t)client->gateway->leader->db;
	sqlite3_result_int(context, python.admit_reader(client->id, database, VfsFrameCount(file)));
}

static const struct {
	const char *name;
	int arguments;
	void (*call)(sqlite3_context *, int, sqlite3_value **);
} FUNCTIONS[] = {
	{ "ha_controller_token", 1, take_reader_token },
	{ "ha_controller_writer_token", 1, take_writer_token },
	{ "ha_controller_protocol", 0, report_protocol },
	{ "ha_controller_columns", 1, describe_columns },
	/* The same function, for the declared types. */
	{ "ha_controller_columns", 2, describe_columns },
	{ "ha_controller_check_deferred", 0, check_deferred },
	{ CHANGES_FUNCTION, 0, report_changes },
	{ COUNT_FUNCTION, 0, shared_commit_report_count },
	{ OUTCOME_FUNCTION, 0, shared_commit_report_outcome },
	{ "ha_controller_set_rowid", 1, set_rowid },
	{ "ha_controller_admit_reader", 0, admit_reader },
};

int client_sql_set_up(struct client *client, sqlite3 *db, int64_t max_pages)
{
	char pragmas[sizeof PRAGMAS + 32];

	client->db = db;
	client->max_pages = max_pages;
	client->is_declared_writer = false;
	client->forgets_rowid = false;
	client->reads_indirect_changes = false;
	client->reads_sized_text = false;
	client->time_zone = NULL;
	client->has_own_settings = false;
	client->has_lost_transaction = false;
	sqlite3_progress_handler(db, PROGRESS_STEPS, must_end, client);
	sqlite3_commit_hook(db, before_commit, client);
	sqlite3_rollback_hook(db, after_rollback, client);
	sqlite3_autovacuum_pages(db, count_pages_to_vacuum, NULL, NULL);
	sqlite3_db_config(db, SQLITE_DBCONFIG_FP_DIGITS, REAL_DIGITS, NULL);
	snprintf(pragmas, sizeof pragmas, PRAGMAS, (long long)max_pages);

	int code = client_sql_run_own(client, db, pragmas);
	for (size_t n = 0; n < sizeof FUNCTIONS / sizeof *FUNCTIONS && code == SQLITE_OK; n++) {
		/* With SQLITE_DIRECTONLY, no view and no trigger can call the function. */
		code = sqlite3_create_function(db, FUNCTIONS[n].name, FUNCTIONS[n].arguments,
					       SQLITE_UTF8 | SQLITE_DIRECTONLY, client, FUNCTIONS[n].call, NULL, NULL);
	}
	if (code == SQLITE_OK) {
		code = client_transactions_set_up(client, db);
	}
	if (code == SQLITE_OK) {
		code = concurrent_set_up(client, db);
	}
	if (code == SQLITE_OK) {
		code = page_copy_set_up(client, db);
	}
	if (code == SQLITE_OK) {
		code = read_only_set_up(client, db);
	}
	if (code == SQLITE_OK) {
		code = python.define_functions(db);
	}
	return code == SQLITE_OK ? confinement_set_up(client, db) : code;
}
