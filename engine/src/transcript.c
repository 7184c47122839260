/* See transcript.h. */

#include "transcript.h"

#include <string.h>

#include "inputs.h"
#include "rowids.h"
#include "src/raft/byte.h"

#define DIGEST_BYTES 20
/* A longer transaction takes the lock, and so needs no more of the memory that all statements share. */
#define MAX_BYTES (4 << 20)

/* engine/sqlite_appendix.c */
unsigned dbaccessor_schema_version(sqlite3 *db);
int dbaccessor_is_callers_access(sqlite3_stmt *statement);
int dbaccessor_is_volatile(sqlite3_stmt *statement);
sqlite3_value *dbaccessor_bound_value(sqlite3_stmt *statement, int number);
int dbaccessor_outcome(sqlite3_stmt *statement, const char **message, sqlite3_int64 *changed_rows);

/* A repeated statement may meet other rows, and ask in another order. So each kind of input has its own list. */
enum list { TIMES, RANDOM_BYTES, ROWIDS, LIST_COUNT };

/* One run of a statement. */
struct step {
	struct step *next;
	char *sql; /* NULL if it is that of the previous step. */
	sqlite3_int64 earlier_rowid;
	sqlite3_str *lists[LIST_COUNT];
	uint8_t digest[DIGEST_BYTES];
	int value_count;
	sqlite3_value *values[];
};

struct transcript {
	supplier *supply; /* SQLite calls this. */
	uint64_t id;
	struct rowids *rowids;
	unsigned schema_version;
	struct step *steps;
	struct step **end;
	const char *last_sql;
	sqlite3_uint64 bytes;
	bool is_repeating;
	bool is_incomplete;
	bool has_omission;

	/* These describe the running statement. */
	sqlite3_stmt *statement;
	struct step *step;
	int positions[LIST_COUNT];
	sqlite3_int64 earlier_changes;
	struct byteSha1 hash;
};

static void free_step(struct step *step)
{
	if (step == NULL) {
		return;
	}
	for (int n = 0; n < step->value_count; n++) {
		sqlite3_value_free(step->values[n]);
	}
	for (int list = 0; list < LIST_COUNT; list++) {
		sqlite3_free(sqlite3_str_finish(step->lists[list]));
	}
	sqlite3_free(step->sql);
	sqlite3_free(step);
}

struct transcript *transcript_open(const void *database)
{
	static _Atomic uint64_t last_id;
	struct transcript *transcript = sqlite3_malloc(sizeof *transcript);
	struct rowids *rowids = transcript == NULL ? NULL : rowids_open(database);

	if (rowids == NULL) {
		sqlite3_free(transcript);
		return NULL;
	}
	*transcript = (struct transcript){ .id = ++last_id, .rowids = rowids, .end = &transcript->steps };
	return transcript;
}

void transcript_close(struct transcript *transcript)
{
	if (transcript == NULL) {
		return;
	}
	for (struct step *step = transcript->steps, *next; step != NULL; step = next) {
		next = step->next;
		free_step(step);
	}
	free_step(transcript->step);
	rowids_close(transcript->rowids);
	sqlite3_free(transcript);
}

/* Inputs and rowids */

static void store(struct transcript *transcript, enum list list, const void *value, int size)
{
	sqlite3_str **bytes = &transcript->step->lists[list];

	if (*bytes == NULL) {
		*bytes = sqlite3_str_new(NULL);
	}
	sqlite3_str_append(*bytes, value, size);
	transcript->is_incomplete |= sqlite3_str_errcode(*bytes) != SQLITE_OK;
}

/* Return false if the list is used up. */
static bool load(struct transcript *transcript, enum list list, void *value, int size)
{
	sqlite3_str *bytes = transcript->step->lists[list];
	int *position = &transcript->positions[list];

	if (bytes == NULL || size > sqlite3_str_length(bytes) - *position) {
		return false;
	}
	memcpy(value, sqlite3_str_value(bytes) + *position, (size_t)size);
	*position += size;
	return true;
}

static int supply(void *self, int input, void *value, int size)
{
	struct transcript *transcript = self;
	enum list list = input == INPUT_TIME ? TIMES : RANDOM_BYTES;

	if (transcript->step == NULL || input == INPUT_TIME_ZONE) {
		return false;
	}
	if (transcript->is_repeating) {
		return load(transcript, list, value, size);
	}
	inputs_generate(input, value, size);
	store(transcript, list, value, size);
	return true;
}

bool transcript_is_running(const struct transcript *transcript, const sqlite3_stmt *statement)
{
	return transcript->step != NULL && transcript->statement == statement;
}

int transcript_choose_rowid(struct transcript *transcript, unsigned root_page, sqlite3_int64 *rowid)
{
	if (transcript->is_repeating) {
		bool is_usable = load(transcript, ROWIDS, rowid, sizeof *rowid) &&
				 !rowids_is_overtaken(transcript->rowids, root_page, *rowid);
		return is_usable ? SQLITE_OK : SQLITE_BUSY_SNAPSHOT;
	}
	int code = rowids_reserve(transcript->rowids, root_page, transcript->id, rowid);
	store(transcript, ROWIDS, rowid, sizeof *rowid);
	return code;
}

/* Outcomes. Programs choose the values, so this needs a stronger digest than those in digests.c. */

static void hash_integer(struct transcript *transcript, sqlite3_int64 integer)
{
	byteSha1Update(&transcript->hash, (const uint8_t *)&integer, sizeof integer);
}

static void hash_bytes(struct transcript *transcript, const void *data, size_t size)
{
	hash_integer(transcript, (sqlite3_int64)size);
	if (data != NULL) {
		byteSha1Update(&transcript->hash, data, (uint32_t)size);
	}
}

static void hash_row(struct transcript *transcript, sqlite3_stmt *statement)
{
	for (int column = 0; column < sqlite3_column_count(statement); column++) {
		int type = sqlite3_column_type(statement, column);
		hash_integer(transcript, type);
		if (type == SQLITE_INTEGER) {
			hash_integer(transcript, sqlite3_column_int64(statement, column));
		} else if (type == SQLITE_FLOAT) {
			double real = sqlite3_column_double(statement, column);
			hash_bytes(transcript, &real, sizeof real);
		} else {
			const void *data = type == SQLITE_TEXT ? sqlite3_column_text(statement, column)
							       : sqlite3_column_blob(statement, column);
			hash_bytes(transcript, data, (size_t)sqlite3_column_bytes(statement, column));
		}
	}
}

static void begin_digest(struct transcript *transcript)
{
	transcript->earlier_changes = sqlite3_total_changes64(sqlite3_db_handle(transcript->statement));
	byteSha1Init(&transcript->hash);
}

/* Return the statement's result code. */
static int finish_digest(struct transcript *transcript, uint8_t digest[DIGEST_BYTES])
{
	sqlite3 *db = sqlite3_db_handle(transcript->statement);
	const char *message;
	sqlite3_int64 changed_rows;
	int code = dbaccessor_outcome(transcript->statement, &message, &changed_rows);

	hash_integer(transcript, 0); /* No value has this type. */
	hash_integer(transcript, code);
	hash_bytes(transcript, message, strlen(message));
	hash_integer(transcript, code == SQLITE_OK ? changed_rows : 0); /* An error has no row count. */
	/* A program also sees the rows that triggers and foreign keys have changed. */
	hash_integer(transcript, code == SQLITE_OK ? sqlite3_total_changes64(db) - transcript->earlier_changes : 0);
	hash_integer(transcript, sqlite3_last_insert_rowid(db));
	byteSha1Digest(&transcript->hash, digest);
	return code;
}

/* Recording */

static sqlite3_uint64 step_bytes(struct step *step)
{
	sqlite3_uint64 bytes = sqlite3_msize(step) + sqlite3_msize(step->sql);

	for (int n = 0; n < step->value_count; n++) {
		sqlite3_value *value = step->values[n];
		int type = value == NULL ? SQLITE_NULL : sqlite3_value_type(value);
		bytes += sqlite3_msize(value);
		bytes += type == SQLITE_TEXT || type == SQLITE_BLOB ? (unsigned)sqlite3_value_bytes(value) : 0;
	}
	return bytes;
}

bool transcript_is_full(const struct transcript *transcript)
{
	return transcript->bytes > MAX_BYTES;
}

static void begin_step(struct transcript *transcript, sqlite3_stmt *statement)
{
	int count = sqlite3_bind_parameter_count(statement);
	struct step *step = sqlite3_malloc64(sizeof *step + (size_t)count * sizeof *step->values);
	const char *sql = sqlite3_sql(statement);

	if (step == NULL) {
		transcript->is_incomplete = true;
		return;
	}
	*step = (struct step){ .earlier_rowid = sqlite3_last_insert_rowid(sqlite3_db_handle(statement)) };
	if (transcript->last_sql == NULL || strcmp(sql, transcript->last_sql) != 0) {
		step->sql = sqlite3_mprintf("%s", sql);
		transcript->is_incomplete |= step->sql == NULL;
	}
	for (; step->value_count < count; step->value_count++) {
		step->values[step->value_count] = sqlite3_value_dup(
		    dbaccessor_bound_value(statement, step->value_count));
		transcript->is_incomplete |= step->values[step->value_count] == NULL;
	}
	transcript->statement = statement;
	transcript->step = step;
	transcript->bytes += step_bytes(step);
	begin_digest(transcript);
}

static void end_step(struct transcript *transcript)
{
	struct step *step = transcript->step;

	/* SQLite compiles an outdated statement again, and does not trace its second run. */
	transcript->is_incomplete |= finish_digest(transcript, step->digest) == SQLITE_SCHEMA;
	*transcript->end = step;
	transcript->end = &step->next;
	transcript->last_sql = step->sql == NULL ? transcript->last_sql : step->sql;
	transcript->step = NULL;
}

static int trace(unsigned event, void *data, void *statement, void *detail)
{
	(void)detail;
	struct transcript *transcript = data;

	if (event == SQLITE_TRACE_STMT && transcript->step == NULL && dbaccessor_is_callers_access(statement)) {
		if (dbaccessor_is_volatile(statement) || transcript_is_full(transcript)) {
			transcript->has_omission = true;
		} else {
			begin_step(transcript, statement);
		}
	} else if (event == SQLITE_TRACE_ROW && transcript_is_running(transcript, statement)) {
		hash_row(transcript, statement);
	} else if (event == SQLITE_TRACE_PROFILE && transcript_is_running(transcript, statement)) {
		end_step(transcript);
	}
	return 0;
}

int transcript_record(struct transcript *transcript, sqlite3 *db)
{
	transcript->supply = supply;
	transcript->schema_version = dbaccessor_schema_version(db);
	sqlite3_trace_v2(db, SQLITE_TRACE_STMT | SQLITE_TRACE_ROW | SQLITE_TRACE_PROFILE, trace, transcript);
	return inputs_take_from(db, &transcript->supply);
}

void transcript_detach(sqlite3 *db)
{
	sqlite3_trace_v2(db, 0, NULL, NULL);
	inputs_stop(db);
}

bool transcript_take_omission(struct transcript *transcript)
{
	bool has_omission = transcript->has_omission;
	transcript->has_omission = false;
	return has_omission;
}

/* Repeating */

/* A failure that says nothing about the data keeps its code. Any other difference is a conflict. */
static int explain_difference(int code)
{
	int kind = code & 0xFF;
	return kind == SQLITE_NOMEM || kind == SQLITE_INTERRUPT || kind == SQLITE_FULL ? code : SQLITE_BUSY_SNAPSHOT;
}

static int repeat_step(struct transcript *transcript, sqlite3 *db)
{
	const struct step *step = transcript->step;
	int code = SQLITE_OK;

	if (step->sql != NULL) {
		sqlite3_finalize(transcript->statement);
		code = sqlite3_prepare_v2(db, step->sql, -1, &transcript->statement, NULL);
	}
	for (int n = 0; n < step->value_count && code == SQLITE_OK; n++) {
		code = sqlite3_bind_value(transcript->statement, n + 1, step->values[n]);
	}
	if (code != SQLITE_OK || transcript->statement == NULL) {
		return explain_difference(code);
	}
	sqlite3_set_last_insert_rowid(db, step->earlier_rowid);
	memset(transcript->positions, 0, sizeof transcript->positions);
	begin_digest(transcript);
	while (sqlite3_step(transcript->statement) == SQLITE_ROW) {
		hash_row(transcript, transcript->statement);
	}
	uint8_t digest[DIGEST_BYTES];
	code = finish_digest(transcript, digest);
	sqlite3_reset(transcript->statement);
	bool is_same = memcmp(digest, step->digest, DIGEST_BYTES) == 0;
	/* After OR ROLLBACK, the next statement would commit by itself. */
	return is_same && !sqlite3_get_autocommit(db) ? SQLITE_OK : explain_difference(code);
}

int transcript_repeat(struct transcript *transcript, sqlite3 *db)
{
	/* The transcript lacks the statements that did not compile, and their errors depend on the schema. */
	if (transcript->is_incomplete || transcript->schema_version != dbaccessor_schema_version(db)) {
		return SQLITE_BUSY_SNAPSHOT;
	}
	int code = inputs_take_from(db, &transcript->supply);

	transcript->is_repeating = true;
	transcript->statement = NULL;
	for (struct step *step = transcript->steps; step != NULL && code == SQLITE_OK; step = step->next) {
		transcript->step = step;
		code = repeat_step(transcript, db);
	}
	transcript->step = NULL;
	sqlite3_finalize(transcript->statement);
	inputs_stop(db);
	return code;
}
