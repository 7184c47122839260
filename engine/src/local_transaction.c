/* Runs the statements of a transaction on an overlay of the replica, and reports what they have done.
 * lib/dbaccessor/client/local_transactions/overlay.py is the caller, and has all rules. */

#include "digests.h"
#include "inputs.h"
#include "local_query.h"

/* engine/sqlite_appendix.c */
int dbaccessor_dependencies(sqlite3_stmt *statement);
int dbaccessor_is_undone(sqlite3_stmt *statement, int has_changed_rows);
int dbaccessor_violates_deferred_keys(sqlite3 *db);

/* Python owns this memory. */
struct transaction {
	/* Python sets these limits. With -1, SQLite's own holds. */
	int max_value_bytes;
	int max_expression_depth;
	int max_trigger_depth;

	/* These are set at the beginning. */
	int64_t build;
	int64_t estimates;

	/* These are set by each statement. */
	struct changes changes;
	int64_t last_rowid;
	int64_t changed_rows;
	int64_t total_changes; /* This includes triggers and foreign key actions. */
	int dependencies;
	bool violates_deferred_keys;
	bool is_open;
	bool is_undone; /* It has violated a constraint, and the transaction goes on without any of its changes. */
	bool has_set_rowid;
	struct recording recording;
};

/* Call this after BEGIN, when the connection has loaded the present schema. */
EXPORT int dbaccessor_transaction_begin(struct handle *h, struct transaction *t)
{
	sqlite3 *db = local_query_database(h);
	if (db == NULL) {
		return SQLITE_MISUSE;
	}
	sqlite3_set_last_insert_rowid(db, 0); /* As on the leader (client_sql.c). */
	digests_watch(db, &t->changes);
	t->build = digests_of_build();
	t->estimates = digests_of_estimates(db);
	t->violates_deferred_keys = false;
	return inputs_record(db, &t->recording);
}

/* Do what dbaccessor_query_run does with a new request, within the limits of `t`. Then update `t`. */
EXPORT int dbaccessor_transaction_run(struct handle *h, struct transaction *t, const unsigned char *request,
				      int max_rows)
{
	sqlite3 *db = local_query_database(h);
	if (db == NULL) {
		return SQLITE_MISUSE;
	}
	int64_t earlier_digest = t->changes.digest;
	int64_t earlier_rowid = sqlite3_last_insert_rowid(db);
	int64_t earlier_changes = sqlite3_total_changes64(db);
	t->recording.size = 0;
	t->recording.used = 0;

	int usual_bytes = sqlite3_limit(db, SQLITE_LIMIT_LENGTH, t->max_value_bytes);
	int usual_expression_depth = sqlite3_limit(db, SQLITE_LIMIT_EXPR_DEPTH, t->max_expression_depth);
	int usual_trigger_depth = sqlite3_limit(db, SQLITE_LIMIT_TRIGGER_DEPTH, t->max_trigger_depth);
	int code = dbaccessor_query_run(h, request, max_rows);
	sqlite3_limit(db, SQLITE_LIMIT_LENGTH, usual_bytes);
	sqlite3_limit(db, SQLITE_LIMIT_EXPR_DEPTH, usual_expression_depth);
	sqlite3_limit(db, SQLITE_LIMIT_TRIGGER_DEPTH, usual_trigger_depth);

	t->is_open = !sqlite3_get_autocommit(db);
	t->is_undone = (code & 0xFF) == SQLITE_CONSTRAINT && t->is_open &&
		       dbaccessor_is_undone(local_query_last_statement(h), t->changes.digest != earlier_digest);
	if (t->is_undone) {
		t->changes.digest = earlier_digest;
	}
	if (code == SQLITE_DONE || t->is_undone) {
		/* The bytecode is read afterwards, because a step may compile the statement again. */
		t->dependencies = dbaccessor_dependencies(local_query_last_statement(h));
		t->last_rowid = sqlite3_last_insert_rowid(db);
		t->has_set_rowid = t->last_rowid != earlier_rowid;
		t->changed_rows = sqlite3_changes(db);
		t->total_changes = sqlite3_total_changes64(db) - earlier_changes;
		t->violates_deferred_keys = dbaccessor_violates_deferred_keys(db);
	}
	return code;
}
