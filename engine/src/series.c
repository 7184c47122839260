/* Runs a *series*: one statement with many rows of parameters, or a script. lib/dbaccessor/dqlite/protocol/series.py has
 * the layout of the request and the response.
 *
 * Each row or statement is one *step*, which runs exactly as it would in a request of its own. A series only changes rows,
 * and only within a transaction that has the write lock or is private, so it never has anything to replicate.
 *
 * A series ends at its first error. It also ends before any step that it cannot start, whatever the reason. The client
 * then sends that step as an ordinary request, and gets the ordinary result or error. */

#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "client.h"
#include "transcript.h"
#include "src/bind.h"
#include "src/protocol.h"
#include "src/query.h"

/* No step begins beyond these limits. A client's timeout for one statement therefore also fits a whole series. */
#define MAX_NANOSECONDS 50'000'000
#define MAX_STEPS 10'000
#define MAX_ROWS_BYTES (1 << 20)

/* The response begins with these words. */
enum { STEP_COUNT, SCRIPT_BYTES, ERROR_CODE, IS_IN_TRANSACTION, TOTAL_CHANGES, LAST_ROWID, ROWS_BYTES, HEADER_WORDS };

struct series {
	struct client *client;
	struct handle *request;
	uint64_t deadline;
	uint64_t header[HEADER_WORDS];
	sqlite3_str *counts; /* For each step, the numbers of rows that it has changed and returned. */
	sqlite3_str *texts; /* The error's message, and then the declared types, each followed by NUL. */
	bool is_script;
	bool changes_rows; /* That is true of the statement being compiled. */
	bool lacks_memory;
};

static void append(struct series *series, const void *data, size_t size)
{
	size_t padded_size = (size + 7) & ~(size_t)7;
	char *target = buffer__advance(series->request->buffer, padded_size);

	series->lacks_memory |= target == NULL;
	if (target != NULL && size > 0) {
		memset(target, 0, padded_size);
		memcpy(target, data, size);
	}
}

static void append_word(struct series *series, uint64_t word)
{
	word = ByteFlipLe64(word);
	append(series, &word, sizeof word);
}

/* This frees `string`. */
static void append_string(struct series *series, sqlite3_str *string)
{
	series->lacks_memory |= sqlite3_str_errcode(string) != SQLITE_OK;
	append(series, sqlite3_str_value(string), (size_t)sqlite3_str_length(string));
	sqlite3_free(sqlite3_str_finish(string));
}

static void add_text(struct series *series, const char *text)
{
	sqlite3_str_appendall(series->texts, text == NULL ? "" : text);
	sqlite3_str_appendchar(series->texts, 1, '\0');
}

/* Return whether the name matches one of a script's values, which are LIKE patterns. */
static bool is_reserved(const struct series *series, const char *name, const char *suffix)
{
	struct tuple_decoder patterns = series->request->decoder;
	struct cursor cursor = series->request->cursor;
	struct value pattern;
	char subject[300]; /* A function's name has at most 255 bytes. */

	patterns.cursor = &cursor;
	while (series->is_script && tuple_decoder__remaining(&patterns) > 0) {
		snprintf(subject, sizeof subject, "%s%s", name == NULL ? "" : name, suffix);
		if (series->client->gateway->leader->aborting || tuple_decoder__next(&patterns, &pattern) != 0 ||
		    pattern.type != SQLITE_TEXT || strlen(pattern.text) > sizeof subject ||
		    sqlite3_strlike(pattern.text, subject, 0) == 0) {
			return true;
		}
	}
	return false;
}

bool series_admits(struct series *series, int action, const char *first, const char *second)
{
	series->changes_rows |= action == SQLITE_INSERT || action == SQLITE_UPDATE || action == SQLITE_DELETE;
	return action == SQLITE_FUNCTION ? !is_reserved(series, second, "()") : !is_reserved(series, first, "");
}

/* Return the first statement of `sql`, or NULL unless it does nothing but change rows. */
static sqlite3_stmt *compile(struct series *series, const char *sql, const char **tail)
{
	sqlite3_stmt *statement = NULL;

	series->changes_rows = false;
	series->client->compiling_series = series;
	sqlite3_prepare_v2(series->client->db, sql, -1, &statement, tail);
	series->client->compiling_series = NULL;
	if (!series->changes_rows || statement == NULL || sqlite3_stmt_isexplain(statement) ||
	    (series->client->concurrent.is_private && dbaccessor_is_volatile(statement))) {
		sqlite3_finalize(statement);
		return NULL;
	}
	return statement;
}

static bool may_continue(const struct series *series)
{
	const struct client *client = series->client;
	bool has_room = series->header[STEP_COUNT] < MAX_STEPS && uv_hrtime() < series->deadline &&
			buffer__offset(series->request->buffer) < MAX_ROWS_BYTES;

	bool needs_lock = client->concurrent.is_private && transcript_is_full(client->concurrent.transcript);

	return !needs_lock && (has_room || series->header[STEP_COUNT] == 0) &&
	       series->header[ERROR_CODE] == SQLITE_OK && !series->lacks_memory &&
	       client->account->refusal == NOT_REFUSED && !client->gateway->leader->aborting &&
	       !sqlite3_get_autocommit(client->db) && is_in_write_transaction(client);
}

static void run_step(struct series *series, sqlite3_stmt *statement, int column_count)
{
	struct client *client = series->client;
	struct buffer *buffer = series->request->buffer;
	size_t rows_offset = buffer__offset(buffer);
	uint64_t row_count = 0;
	int code;

	while ((code = sqlite3_step(statement)) == SQLITE_ROW && !series->lacks_memory) {
		series->lacks_memory = query__encode_row(client->gateway, statement, buffer, column_count) != SQLITE_OK;
		row_count++;
	}
	if (code == SQLITE_DONE) {
		uint64_t counts[] = { ByteFlipLe64((uint64_t)sqlite3_changes64(client->db)), ByteFlipLe64(row_count) };
		sqlite3_str_append(series->counts, (const char *)counts, sizeof counts);
		series->header[STEP_COUNT]++;
	} else {
		series->header[ERROR_CODE] = (uint64_t)sqlite3_extended_errcode(client->db);
		add_text(series, sqlite3_errmsg(client->db));
		buffer->offset = rows_offset;
	}
	sqlite3_reset(statement);
}

static void end_message(struct series *series)
{
	if (series->header[ERROR_CODE] == SQLITE_OK) {
		add_text(series, "");
	}
}

static void run_rows(struct series *series, const char *sql, int64_t row_count)
{
	struct tuple_decoder *values = &series->request->decoder;
	sqlite3_stmt *statement = may_continue(series) ? compile(series, sql, NULL) : NULL;
	int column_count = sqlite3_column_count(statement);

	append_word(series, (uint64_t)column_count);
	for (int column = 0; column < column_count; column++) {
		const char *name = sqlite3_column_name(statement, column);
		series->lacks_memory |= name == NULL;
		append(series, name, name == NULL ? 0 : strlen(name) + 1);
	}
	for (int64_t row = 0; statement != NULL && row < row_count && may_continue(series); row++) {
		if (tuple_decoder__remaining(values) < (unsigned long)sqlite3_bind_parameter_count(statement) ||
		    bind__params(statement, values) != DQLITE_OK) {
			break;
		}
		run_step(series, statement, column_count);
	}
	end_message(series);
	for (int column = 0; column < column_count; column++) {
		add_text(series, sqlite3_column_decltype(statement, column));
	}
	sqlite3_finalize(statement);
}

/* The client may cut a long script anywhere, so a statement that reaches the end of the text does not run. */
static void run_script(struct series *series, const char *script)
{
	const char *tail = script;

	append_word(series, 0);
	for (bool is_runnable = true; is_runnable && may_continue(series);) {
		sqlite3_stmt *statement = compile(series, tail, &tail);
		is_runnable = statement != NULL && *tail != '\0' && sqlite3_column_count(statement) == 0 &&
			      sqlite3_bind_parameter_count(statement) == 0;
		if (is_runnable) {
			run_step(series, statement, 0);
			series->header[SCRIPT_BYTES] = (uint64_t)(tail - script);
		}
		sqlite3_finalize(statement);
	}
	end_message(series);
}

/* Return `fallback` unless the request's next value is an integer. */
static int64_t take_integer(struct tuple_decoder *values, int64_t fallback)
{
	struct value value;
	bool is_valid = tuple_decoder__remaining(values) > 0 && tuple_decoder__next(values, &value) == 0;
	return is_valid && value.type == SQLITE_INTEGER ? value.integer : fallback;
}

int series_run(struct raft_io_async_work *work)
{
	struct exec *exec = work->data;
	struct gateway *gateway = exec->data;
	struct client *client = gateway->host;
	struct buffer *buffer = gateway->req->buffer;
	int64_t row_count = take_integer(&gateway->req->decoder, -1);
	int64_t callers_rowid = take_integer(&gateway->req->decoder, 0);
	int64_t total_changes = sqlite3_total_changes64(client->db);
	size_t header_offset = buffer__offset(buffer);
	struct series series = {
		.client = client,
		.request = gateway->req,
		.deadline = uv_hrtime() + MAX_NANOSECONDS,
		.counts = sqlite3_str_new(NULL),
		.texts = sqlite3_str_new(NULL),
		.is_script = row_count == 0,
	};

	if (may_continue(&series) && sqlite3_last_insert_rowid(client->db) == 0) {
		sqlite3_set_last_insert_rowid(client->db, callers_rowid);
	}
	append(&series, series.header, sizeof series.header);
	if (series.is_script) {
		run_script(&series, exec->sql);
	} else {
		run_rows(&series, exec->sql, row_count);
	}
	append_word(&series, DQLITE_RESPONSE_ROWS_DONE);
	series.header[ROWS_BYTES] = buffer__offset(buffer) - header_offset - sizeof series.header;
	series.header[IS_IN_TRANSACTION] = !sqlite3_get_autocommit(client->db);
	series.header[TOTAL_CHANGES] = (uint64_t)(sqlite3_total_changes64(client->db) - total_changes);
	series.header[LAST_ROWID] = (uint64_t)sqlite3_last_insert_rowid(client->db);
	append_string(&series, series.counts);
	append_string(&series, series.texts);

	if (series.lacks_memory && client->account->refusal == NOT_REFUSED) {
		/* The client cannot learn which steps have run, so the transaction must be rolled back. */
		client->account->refusal = REFUSED_FOR_OTHERS_MEMORY;
	}
	char *cursor = buffer__cursor(buffer, header_offset);
	for (int word = 0; word < HEADER_WORDS && !series.lacks_memory; word++) {
		uint64__encode(&series.header[word], &cursor);
	}
	return SQLITE_OK;
}
