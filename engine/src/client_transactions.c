/* The leader's part in a transaction that a program runs on its replica.
 * lib/dbaccessor/client/local_transactions/leader_requests.py has the requests that call these functions. */

#include "client.h"
#include "inputs.h"
#include "src/lib/byte.h"

static _Atomic uint64_t commits[PATH_COUNT];

/* A replica that has reached `needed_index` has the database's last commit, and the present voters. */
void client_transactions_note_position(struct client *client)
{
	const struct raft *raft = client->gateway->raft;
	raft_index last_commit = client->gateway->leader->db->read_index;
	raft_index last_change = raft->configuration_committed_index;
	raft_index needed = last_commit > last_change ? last_commit : last_change;
	bool is_certain = last_commit != 0 && raft->configuration_uncommitted_index == 0 &&
			  needed <= raft->last_applied;

	client->term = raft->current_term;
	client->needed_index = is_certain ? needed : 0;
}

/* Describe the state for which the client has got the write lock. The result is NULL if a replica cannot have it.
 *
 * The term is one in which this node leads. If it steps down, it closes the connection, and this statement fails. */
static void describe_grant(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	struct client *client = sqlite3_user_data(context);

	if (client->needed_index == 0 || sqlite3_txn_state(client->db, "main") != SQLITE_TXN_WRITE) {
		return;
	}
	uint64_t words[] = {
		ByteFlipLe64(client->term),
		ByteFlipLe64(client->needed_index),
		ByteFlipLe64((uint64_t)client->max_pages),
		ByteFlipLe64((uint64_t)digests_of_build()),
		ByteFlipLe64((uint64_t)digests_of_estimates(client->db)),
	};
	sqlite3_result_blob(context, words, sizeof words, SQLITE_TRANSIENT);
}

static void tell_time(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	sqlite3_result_int64(context, inputs_present_time());
}

/* A time that lies ahead of this node's clock is refused, because the next transaction would get an earlier one. */
static void take_inputs(sqlite3_context *context, sqlite3_value *inputs, int64_t latest_time)
{
	const void *data = sqlite3_value_blob(inputs);

	if (!inputs_wait_for(latest_time)) {
		/* Clients of other versions match this text, so never reword it. */
		sqlite3_result_error(context, "the leader's clock was set back, or the program's clock runs too fast",
				     -1);
	} else if (inputs_play(sqlite3_context_db_handle(context), data, sqlite3_value_bytes(inputs)) != SQLITE_OK) {
		sqlite3_result_error_nomem(context);
	}
}

/* The optional arguments are the inputs of the writes that follow, and the latest time that the replica has used. */
static void watch_changes(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	struct client *client = sqlite3_user_data(context);

	if (sqlite3_txn_state(client->db, "main") != SQLITE_TXN_WRITE) { /* Each write would commit by itself. */
		sqlite3_result_error(context, "the transaction has ended", -1);
		return;
	}
	digests_watch(client->db, &client->changes);
	if (count > 0) {
		take_inputs(context, arguments[0], sqlite3_value_int64(arguments[1]));
	}
}

/* Fail unless the changes since `watch_changes` have the given digest. The second argument says whether COMMIT follows. */
static void expect_changes(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count;
	struct client *client = sqlite3_user_data(context);

	digests_watch(client->db, NULL);
	inputs_stop(client->db);
	client->path = sqlite3_value_int(arguments[1]) ? PATH_REPLICA : PATH_MOVED;
	if (client->changes.digest != sqlite3_value_int64(arguments[0])) {
		sqlite3_result_error(context, "the writes have changed other rows or values than on the replica", -1);
	}
}

static const struct {
	const char *name;
	int arguments;
	void (*call)(sqlite3_context *, int, sqlite3_value **);
} FUNCTIONS[] = {
	{ "ha_controller_grant", 0, describe_grant },  { "ha_controller_time", 0, tell_time },
	{ "ha_controller_watch", 0, watch_changes },   { "ha_controller_watch", 2, watch_changes },
	{ "ha_controller_expect", 2, expect_changes },
};

int client_transactions_set_up(struct client *client, sqlite3 *db)
{
	int code = SQLITE_OK;

	client->path = PATH_LEADER;
	for (size_t n = 0; n < sizeof FUNCTIONS / sizeof *FUNCTIONS && code == SQLITE_OK; n++) {
		code = sqlite3_create_function(db, FUNCTIONS[n].name, FUNCTIONS[n].arguments,
					       SQLITE_UTF8 | SQLITE_DIRECTONLY, client, FUNCTIONS[n].call, NULL, NULL);
	}
	return code;
}

void client_transactions_end(struct client *client, bool is_committed)
{
	unsigned guests = client->share.included_guests;

	if (is_committed) {
		commits[guests > 0 ? PATH_SHARED : client->path] += 1 + guests;
	}
	client->path = PATH_LEADER;
	inputs_stop(client->db);
}

/* Return how many transactions with this `enum path` the nodes of this process have accepted for commit. */
EXPORT uint64_t dbaccessor_count_commits(unsigned path)
{
	return path < PATH_COUNT ? commits[path] : 0;
}
