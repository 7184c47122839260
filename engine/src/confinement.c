/* Limits every client to the database that it has opened, and an application also to a size.
 *
 * libdqlite's own authorizer is not enough: it permits ATTACH with a computed name, and pragmas that lift the size
 * limit, break the schema or change the whole process. The proxy also calls ha_controller_confine(MAX_PAGES) before an
 * application may send a statement. That holds until the connection closes. */

#include "client.h"

#define FUNCTION "ha_controller_confine"

/* The pragmas that dbaccessor.sql.statements accepts, and those that the client or SQLite's modules send. */
static const char *const PRAGMAS_WITH_ANY_VALUE[] = {
	"application_id",     "defer_foreign_keys", "foreign_key_check",
	"foreign_key_list",   "foreign_keys",	    "index_info",
	"index_list",	      "index_xinfo",	    "integrity_check",
	"legacy_alter_table", "quick_check",	    "recursive_triggers",
	"secure_delete",      "table_info",	    "table_list",
	"table_xinfo",	      "user_version",	    NULL,
};
static const char *const PRAGMAS_WITHOUT_VALUE[] = {
	"collation_list", "compile_options", "data_version", "database_list", "encoding",
	"freelist_count", "function_list",   "module_list",  "page_count",    "page_size",
	"pragma_list",	  "schema_version",  NULL,
};
/* With a value, these change what later statements do. Shared commits compare `foreign_keys` themselves. */
static const char *const SETTINGS[] = {
	"defer_foreign_keys", "legacy_alter_table", "recursive_triggers", "secure_delete", NULL,
};
/* fts3_tokenizer() takes an address in memory. optimize() writes within a query, which is not replicated. */
static const char *const DENIED_FUNCTIONS[] = { "fts3_tokenizer", "load_extension", "optimize", NULL };
static const char *const FUNCTIONS_OF_SHARED_WRITES[] = {
	CHANGES_FUNCTION, COUNT_FUNCTION, OUTCOME_FUNCTION, REPEAT_FUNCTION, NULL,
};
/* Our client sends these with a program's statements. */
static const char *const HELPER_FUNCTIONS[] = { "ha_controller_columns", "ha_controller_set_rowid", NULL };
static const char *const OTHER_PRAGMAS_THAT_SET[] = { "application_id", "foreign_keys", "user_version", NULL };

static bool is_among(const char *name, const char *const *names)
{
	for (; *names != NULL; names++) {
		if (sqlite3_stricmp(name, *names) == 0) {
			return true;
		}
	}
	return false;
}

/* VACUUM attaches a temporary database while it runs. VACUUM INTO would attach a file of the client's choice. */
static bool runs_plain_vacuum(const struct client *client)
{
	const struct exec *exec = client->gateway->leader->exec;
	return exec != NULL && sqlite3_stmt_busy(exec->stmt) && sqlite3_stricmp(sqlite3_sql(exec->stmt), "VACUUM") == 0;
}

static bool is_allowed(const struct client *client, int action, const char *first, const char *second)
{
	switch (action) {
	case SQLITE_ATTACH:
		return runs_plain_vacuum(client);
	case SQLITE_DETACH:
		return false;
	case SQLITE_PRAGMA:
		return is_among(first, PRAGMAS_WITH_ANY_VALUE) ||
		       (second == NULL && is_among(first, PRAGMAS_WITHOUT_VALUE));
	case SQLITE_FUNCTION:
		return !is_among(second, DENIED_FUNCTIONS) &&
		       !(client->is_confined && sqlite3_stricmp(second, FUNCTION) == 0);
	default: /* An action that a later SQLite adds is refused. */
		return action <= SQLITE_RECURSIVE;
	}
}

static bool is_own_function(const char *name)
{
	return sqlite3_strlike("ha_controller_%", name, 0) == 0;
}

/* A write in a shared commit may run on another client's connection, and one in a series has not been checked by its
 * client. So these may change rows, and nothing else. */
static bool only_changes_rows(int action, const char *first, const char *second)
{
	switch (action) {
	case SQLITE_INSERT:
	case SQLITE_UPDATE:
	case SQLITE_DELETE:
	case SQLITE_SELECT:
	case SQLITE_READ:
	case SQLITE_RECURSIVE:
		return true;
	case SQLITE_PRAGMA: /* Full-text indexes send these. */
		return second == NULL && is_among(first, PRAGMAS_WITHOUT_VALUE);
	case SQLITE_FUNCTION:
		return !is_own_function(second) || is_among(second, FUNCTIONS_OF_SHARED_WRITES);
	default:
		return false;
	}
}

/* The statements of a concurrent transaction may be repeated on another client's connection too. */
static bool is_repeatable(const struct client *client, int action, const char *first, const char *second)
{
	switch (action) {
	case SQLITE_TRANSACTION:
		return client->concurrent.is_private;
	case SQLITE_SAVEPOINT: /* shared_commit.c undoes a conflict with a savepoint of this name. */
		return sqlite3_stricmp(second, "guest") != 0;
	case SQLITE_PRAGMA:
		return second == NULL || !(is_among(first, SETTINGS) || is_among(first, OTHER_PRAGMAS_THAT_SET));
	case SQLITE_FUNCTION:
		return !is_own_function(second) || is_among(second, HELPER_FUNCTIONS) ||
		       (client->concurrent.is_private && sqlite3_stricmp(second, END_CONCURRENT_FUNCTION) == 0);
	default:
		return only_changes_rows(action, first, second);
	}
}

static int authorize(void *data, int action, const char *first, const char *second, const char *schema,
		     const char *view)
{
	(void)schema, (void)view;
	struct client *client = data;

	if (client->runs_own_sql) {
		return SQLITE_OK;
	}
	/* VACUUM would drop the marker from the header before anything else has looked for it. */
	if (action == SQLITE_SELECT && page_copy_keeps_out(client)) {
		return SQLITE_DENY;
	}
	struct series *series = client->compiling_series;
	struct concurrent *concurrent = &client->concurrent;
	if ((concurrent->is_private || concurrent->repeated != NULL) && !is_repeatable(client, action, first, second)) {
		concurrent->needs_lock = concurrent->is_private;
		return SQLITE_DENY;
	}
	bool is_shared_write = client->runs_shared_sql && concurrent->repeated == NULL;
	if ((is_shared_write || series != NULL) && !only_changes_rows(action, first, second)) {
		return SQLITE_DENY;
	}
	if (series != NULL && !series_admits(series, action, first, second)) {
		return SQLITE_DENY;
	}
	client->has_own_settings |= action == SQLITE_PRAGMA && second != NULL && is_among(first, SETTINGS);
	if (action == SQLITE_TRANSACTION || action == SQLITE_SAVEPOINT) {
		client->has_lost_transaction = false;
	}
	return is_allowed(client, action, first, second) ? SQLITE_OK : SQLITE_DENY;
}

/* Returns 1 to SQL if the connection is confined, and an error otherwise. */
static void confine(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count;
	struct client *client = sqlite3_user_data(context);
	sqlite3 *db = sqlite3_context_db_handle(context);
	int max_pages = sqlite3_value_int(arguments[0]);
	char pragma[64];
	sqlite3_snprintf(sizeof pragma, pragma, "PRAGMA max_page_count = %d", max_pages);

	/* No client may raise the limit that it has. */
	bool is_valid = max_pages > 0 && max_pages <= client->max_pages;
	int code = is_valid ? client_sql_run_own(client, db, pragma) : SQLITE_RANGE;
	if (code == SQLITE_OK) {
		code = sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
	}
	if (code == SQLITE_OK) {
		client->is_confined = true;
		client->max_pages = max_pages;
		sqlite3_result_int(context, 1);
	} else {
		sqlite3_result_error_code(context, code);
	}
}

int confinement_set_up(struct client *client, sqlite3 *db)
{
	int flags = SQLITE_UTF8 | SQLITE_DIRECTONLY;

	client->is_confined = false;
	sqlite3_set_authorizer(db, authorize, client);
	return sqlite3_create_function(db, FUNCTION, 1, flags, client, confine, NULL, NULL);
}
