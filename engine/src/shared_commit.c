/* Commits the waiting writes of several clients as one transaction. docs/contribute/client-internals.md has the rules.
 *
 * Such a write is an EXEC_SQL request with the text "BEGIN IMMEDIATE; SHARE <milliseconds> <statement>; <its mark>".
 * It waits for the write lock like any other. The one that gets the lock is the *host*. It takes the others out of the
 * queue as its *guests*, and runs their statements on its own connection, behind its own.
 *
 * A guest is answered only with raft's answer to a commit that contains its write. In every other case it goes back into
 * the queue. So a client gets a statement's error only from a transaction in which no other write has run. */

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "client.h"
#include "src/bind.h"
#include "src/conn.h"
#include "src/protocol.h"
#include "src/utils.h"

#define PREFIX "BEGIN IMMEDIATE; SHARE "
/* A transaction takes no further guest once it has run so long, or has changed so much. */
#define FULL_MILLISECONDS 20
#define FULL_BYTES (4 << 20)
/* Beyond these limits it is rolled back, because one write would delay the others, or endanger their replication. */
#define MAX_MILLISECONDS 250
#define MAX_BYTES (16 << 20)
/* This flag in the row count tells a client that no majority has seen its write, so it must confirm the leader. */
#define UNCHANGED (UINT64_C(1) << 62)

static uint64_t now_milliseconds(void)
{
	return uv_hrtime() / 1000000;
}

static struct exec *exec_of(const struct client *client)
{
	return client->gateway->leader->exec;
}

static struct client *client_of(const struct exec *exec)
{
	return ((struct gateway *)exec->data)->host;
}

bool shared_commit_is_asked(const struct client *client)
{
	const struct exec *exec = exec_of(client);
	return client->gateway->req->type == DQLITE_REQUEST_EXEC_SQL && exec->sql != NULL && exec->stmt != NULL &&
	       !client->concurrent.is_private && strncmp(exec->sql, PREFIX, strlen(PREFIX)) == 0;
}

/* Return the request's statements. The number before them limits how long they may run, unless it is 0. */
static const char *parse(const struct client *client, uint64_t *limit_milliseconds)
{
	char *statements;
	*limit_milliseconds = strtoull(exec_of(client)->sql + strlen(PREFIX), &statements, 10);
	return statements;
}

/* The following functions run in the thread pool. */

static void append_text(sqlite3_str *outcome, const char *text)
{
	sqlite3_str_appendchar(outcome, 1, '\0');
	sqlite3_str_appendall(outcome, text == NULL ? "" : text);
}

/* Run a write with RETURNING, and describe its outcome for the mark. lib/dbaccessor/client/core/sharing.py reads that.
 *
 * Marks outlive deleted rows, so they take only a few integers. Other results are refused with SQLITE_FORMAT. */
static int run_returning(struct client *host, sqlite3_stmt *statement)
{
	sqlite3_str *outcome = sqlite3_str_new(host->db);
	bool fits = true;
	int code = SQLITE_ROW;

	while (fits && (code = sqlite3_step(statement)) == SQLITE_ROW) {
		for (int column = 0; column < sqlite3_column_count(statement) && fits; column++) {
			fits = sqlite3_column_type(statement, column) == SQLITE_INTEGER &&
			       sqlite3_str_length(outcome) <= MAX_OUTCOME_BYTES;
			sqlite3_str_appendf(outcome, "%lld ", sqlite3_column_int64(statement, column));
		}
	}
	sqlite3_str_appendf(outcome, "%lld", sqlite3_last_insert_rowid(host->db));
	for (int column = 0; column < sqlite3_column_count(statement); column++) {
		append_text(outcome, sqlite3_column_name(statement, column));
		append_text(outcome, sqlite3_column_decltype(statement, column));
	}
	int size = sqlite3_str_length(outcome);
	if (code == SQLITE_DONE && sqlite3_str_errcode(outcome) == SQLITE_OK && size <= MAX_OUTCOME_BYTES) {
		memcpy(host->outcome, sqlite3_str_value(outcome), (size_t)size);
		host->outcome_bytes = size;
	} else if (code == SQLITE_DONE || code == SQLITE_ROW) {
		code = SQLITE_FORMAT;
	}
	sqlite3_free(sqlite3_str_finish(outcome));
	return code;
}

void shared_commit_report_outcome(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	const struct client *host = sqlite3_user_data(context);
	sqlite3_result_blob(context, host->outcome, host->outcome_bytes, SQLITE_TRANSIENT);
}

void shared_commit_report_count(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	const struct client *host = sqlite3_user_data(context);
	sqlite3_result_int64(context, (int64_t)host->shared_count);
}

static int run_statement(struct client *host, sqlite3_stmt *statement, struct tuple_decoder *values)
{
	if (statement == NULL) {
		return SQLITE_DONE;
	}
	if (bind__params(statement, values) != DQLITE_OK) {
		return SQLITE_RANGE;
	}
	return sqlite3_column_count(statement) > 0 ? run_returning(host, statement) : sqlite3_step(statement);
}

/* Return SQLite's result code. The request stays as it is, because it may have to run again. */
static int run_statements(struct client *host, struct client *client)
{
	struct tuple_decoder values = client->gateway->req->decoder;
	struct cursor cursor = client->gateway->req->cursor; /* The decoder of a request without values has none. */
	uint64_t limit_milliseconds;
	const char *sql = parse(client, &limit_milliseconds);
	int64_t earlier_changes = sqlite3_total_changes64(host->db);
	int code = SQLITE_DONE;

	values.cursor = &cursor;
	sqlite3_set_last_insert_rowid(host->db, 0);
	host->outcome_bytes = 0;
	host->runs_shared_sql = true;
	host->shared_client = client;
	for (bool is_first = true; code == SQLITE_DONE && *sql != '\0'; is_first = false) {
		sqlite3_stmt *statement;
		code = sqlite3_prepare_v2(host->db, sql, -1, &statement, &sql);
		if (code == SQLITE_OK) {
			code = run_statement(host, statement, &values);
		}
		sqlite3_finalize(statement);
		if (is_first) {
			client->share.last_insert_id = (uint64_t)sqlite3_last_insert_rowid(host->db);
			host->shared_count = client_row_count(client, (uint64_t)sqlite3_changes(host->db),
							      sqlite3_total_changes64(host->db) - earlier_changes);
			client->share.rows_affected = host->shared_count;
		}
	}
	host->runs_shared_sql = false;
	return code == SQLITE_DONE ? SQLITE_OK : code;
}

/* Without this check after each write, a later write could hide the violation, or be blamed for it. */
static bool violates_deferred_key(sqlite3 *db)
{
	return dbaccessor_violates_deferred_keys(db);
}

static bool can_go_on(const struct client *host)
{
	return !sqlite3_get_autocommit(host->db) && host->account->refusal == NOT_REFUSED &&
	       !host->gateway->leader->aborting && dbaccessor_written_bytes(host->db) <= MAX_BYTES;
}

/* Add the guest's write to the transaction, or else nothing. Return false if the transaction must be given up. */
static bool run_guest(struct client *host, struct client *guest)
{
	if (client_sql_run_own(host, host->db, "SAVEPOINT guest") != SQLITE_OK) {
		return false;
	}
	bool has_succeeded = run_statements(host, guest) == SQLITE_OK && !violates_deferred_key(host->db);
	const char *end = has_succeeded ? "RELEASE guest" : "ROLLBACK TO guest; RELEASE guest";
	bool goes_on = can_go_on(host) && client_sql_run_own(host, host->db, end) == SQLITE_OK;

	guest->share.is_included = has_succeeded && goes_on;
	guest->share.runs_alone = !guest->share.is_included;
	host->share.included_guests += guest->share.is_included;
	return goes_on;
}

static bool is_full(const struct client *host)
{
	return now_milliseconds() - host->share.began_at > FULL_MILLISECONDS ||
	       dbaccessor_written_bytes(host->db) > FULL_BYTES;
}

/* Return false if the transaction must be given up. */
static bool run_guests(struct client *host)
{
	if (violates_deferred_key(host->db) || !can_go_on(host)) {
		return false;
	}
	for (unsigned n = 0; n < host->share.guest_count && !is_full(host); n++) {
		struct client *guest = host->share.guests[n];
		if (!guest->gateway->leader->aborting && !run_guest(host, guest)) {
			return false;
		}
	}
	return true;
}

/* Keep the error for `shared_commit_explain`, because the rollback overwrites SQLite's message. */
static void note_failure(struct client *host, int code)
{
	bool has_message = sqlite3_extended_errcode(host->db) == code;

	host->share.error = code;
	snprintf(host->message, sizeof host->message, "%s",
		 has_message ? sqlite3_errmsg(host->db) : sqlite3_errstr(code));
	leader_exec_result(exec_of(host), RAFT_ERROR);
}

/* Run the transaction up to its end. The write lock never stays with a client that has failed. */
static int run_transaction(struct raft_io_async_work *work)
{
	struct exec *exec = work->data;
	struct client *host = client_of(exec);

	exec->tail = NULL;
	int code = exec->leader->aborting ? SQLITE_INTERRUPT : sqlite3_step(exec->stmt);
	sqlite3_reset(exec->stmt);
	if (code != SQLITE_DONE) {
		note_failure(host, code);
		return code;
	}
	code = run_statements(host, host);
	/* Without a change, nothing goes to raft, so the guests would get no answer. */
	host->share.is_unchanged = code == SQLITE_OK && !dbaccessor_has_changes(host->db);
	if (!host->share.is_unchanged) {
		if (code == SQLITE_OK && host->share.guest_count > 0 && !run_guests(host)) {
			code = SQLITE_ABORT;
		}
		host->outcome_bytes = 0;
	}
	if (code == SQLITE_OK) {
		code = client_sql_run_own(host, host->db, "COMMIT");
	}
	host->share.is_included = code == SQLITE_OK;
	if (code != SQLITE_OK) {
		note_failure(host, code);
		budget_suspend();
		client_sql_run_own(host, host->db, "ROLLBACK");
	}
	return code;
}

/* The following functions run on the thread of the loop. */

/* A client cancels a write by closing its connection. libdqlite looks for that only ten times a second. */
static bool has_left(const struct client *client)
{
	const struct conn *conn = CONTAINER_OF(client->gateway, struct conn, gateway);
	struct pollfd peer = { .events = POLLRDHUP };

	return conn->closed ||
	       (uv_fileno((uv_handle_t *)conn->transport.stream, &peer.fd) == 0 && poll(&peer, 1, 0) == 1);
}

static bool may_share(const struct client *client)
{
	return !client->share.runs_alone && !client->has_own_settings && !client->gateway->leader->aborting &&
	       sqlite3_get_autocommit(client->db);
}

static int checks_foreign_keys(const struct client *client)
{
	int is_on = 0;
	sqlite3_db_config(client->db, SQLITE_DBCONFIG_ENABLE_FKEY, -1, &is_on);
	return is_on;
}

/* Return whether a statement does the same on both connections, and meets the same limits. */
static bool are_alike(const struct client *host, const struct client *guest)
{
	return host->is_confined == guest->is_confined && host->max_pages == guest->max_pages &&
	       checks_foreign_keys(host) == checks_foreign_keys(guest) &&
	       time_zone_equals(host->time_zone, guest->time_zone);
}

/* Take only the head of the queue. Otherwise guests that are put back would overtake a transaction again and again. */
static void take_guests(struct client *host)
{
	queue *waiting = &host->gateway->leader->db->pending_queue;
	struct share *share = &host->share;

	while (!queue_empty(waiting) && share->guest_count < MAX_GUESTS) {
		struct exec *exec = QUEUE_DATA(queue_head(waiting), struct exec, queue);
		struct client *guest = client_of(exec);
		if (!leader_exec_is_waiting(exec) || !shared_commit_is_asked(guest) || !may_share(guest) ||
		    !are_alike(host, guest) || has_left(guest)) {
			return;
		}
		leader_exec_take(exec);
		share->guests[share->guest_count++] = guest;
	}
}

/* Put the guests back in their order. With `is_proposed`, those that the transaction includes stay. */
static void put_guests_back(struct client *host, bool is_proposed)
{
	struct share *share = &host->share;

	for (unsigned n = share->guest_count; n-- > 0;) {
		struct client *guest = share->guests[n];
		if (!(is_proposed && guest->share.is_included)) {
			guest->share.is_included = false;
			share->guests[n] = NULL;
			leader_exec_put_back(exec_of(guest));
		}
	}
}

/* The host's own status does not count here: its client may have left while raft committed the transaction. */
static void on_outcome(struct exec *exec)
{
	struct client *host = client_of(exec);
	struct share *share = &host->share;

	put_guests_back(host, exec->proposed);
	for (unsigned n = 0; n < share->guest_count; n++) {
		if (share->guests[n] != NULL) {
			leader_exec_finish(exec_of(share->guests[n]), exec->proposal_status);
		}
	}
	share->guest_count = 0;
}

static void on_transaction_ended(struct raft_io_async_work *work, int result)
{
	struct exec *exec = work->data;
	struct client *host = client_of(exec);
	struct share *share = &host->share;
	struct leader *leader = exec->leader;

	/* This takes back an abort by `shared_commit_check_time`. */
	leader->aborting = leader->close_cb != NULL || host->gateway->req->cancellation_requested;
	if (exec->status == RAFT_OK || share->guest_count == 0 || leader->aborting) {
		share->done(work, result);
		return;
	}
	/* The failure may be a guest's, so the host gets a transaction of its own. */
	put_guests_back(host, false);
	*share = (struct share){ .runs_alone = true };
	exec->status = RAFT_OK;
	exec->work_cb(exec);
}

raft_io_async_work_cb shared_commit_prepare(struct client *host, raft_io_async_work_cb done)
{
	struct share *share = &host->share;

	share->done = done;
	share->began_at = now_milliseconds();
	parse(host, &share->limit_milliseconds);
	if (has_left(host)) {
		host->gateway->leader->aborting = true;
	}
	if (may_share(host)) {
		take_guests(host);
	}
	if (share->guest_count > 0) {
		share->limit_milliseconds = MAX_MILLISECONDS;
	}
	exec_of(host)->outcome_cb = on_outcome;
	host->work = run_transaction;
	return on_transaction_ended;
}

void shared_commit_check_time(struct client *client)
{
	const struct share *share = &client->share;

	if (client->is_running && share->limit_milliseconds > 0 &&
	    now_milliseconds() - share->began_at > share->limit_milliseconds) {
		client->gateway->leader->aborting = true;
	}
}

void shared_commit_count(struct client *client, uint64_t *last_insert_id, uint64_t *rows_affected)
{
	if (client->share.is_included) {
		*last_insert_id = client->share.last_insert_id;
		*rows_affected = client->share.rows_affected | (client->share.is_unchanged ? UNCHANGED : 0);
		concurrent_forget(client);
	}
	client->share = (struct share){ 0 };
}

void shared_commit_explain(struct client *client, int *code, const char **message)
{
	if (client->share.error != SQLITE_OK && client->account->refusal == NOT_REFUSED) {
		*code = client->share.error;
		*message = client->message;
	}
	client->share = (struct share){ 0 };
}
