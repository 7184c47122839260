/* Makes a client's connection read-only. The proxy does this before a read-only certificate may send a statement.
 *
 * SQLite's `query_only` prevents every change, however the statement was sent. The authorizer doesn't let a client turn
 * it off. But libdqlite takes its own write lock before SQLite runs a write, and a shared commit runs a waiting write on
 * another connection. So libdqlite also keeps the connection away from that lock (patch 0135). */

#include "client.h"

/* Returns 1 to SQL if the connection is now read-only, and an error otherwise. */
static void forbid_writes(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);
	bool is_writing = sqlite3_txn_state(client->db, NULL) == SQLITE_TXN_WRITE;
	int code = is_writing ? SQLITE_MISUSE : client_sql_run_own(client, client->db, "PRAGMA query_only = ON");

	if (code == SQLITE_OK) {
		client->gateway->leader->read_only = true;
		sqlite3_result_int(context, 1);
	} else {
		sqlite3_result_error_code(context, code);
	}
}

int read_only_set_up(struct client *client, sqlite3 *db)
{
	return sqlite3_create_function(db, "ha_controller_forbid_writes", 0, SQLITE_UTF8 | SQLITE_DIRECTONLY, client,
				       forbid_writes, NULL, NULL);
}
