/* Runs the queries of local reads on the engine's SQLite. lib/dbaccessor/client/local_reads/engine_sqlite.py is the caller.
 *
 * One call compiles, binds and steps a query, and encodes many rows, because a call through ctypes for each value would
 * cost more than the query. All rules are in Python, which gets SQLite's callbacks as questions.
 *
 * A connection is for one thread at a time. The functions return SQLite's extended result codes. */

#include "local_query.h"

#include <time.h>

#include "budget.h"
#include "msgpack.h"

#define CACHED_STATEMENTS 128
/* A call returns after so many bytes of rows, so that a result of large values is not in memory twice. */
#define OUTPUT_BYTES (MP_MAX_KEPT_BYTES / 4)
/* The digits of a real as text, as on the leader (client_sql.c). */
#define REAL_DIGITS 15
/* One instruction can take milliseconds. So the clock is read after this many, and Python is asked at this interval. */
#define CLOCK_STEPS 64
#define PROGRESS_NANOSECONDS 10000000
/* Ours. As after any SQLITE_ERROR, Python sends the statement to the leader, whose thread may have more stack. */
#define LACKS_STACK (SQLITE_ERROR | 100 << 8)

enum topic { PROGRESS, AUTHORIZE, COMPARE, CALL, STEP, INVERSE, VALUE, FINALIZE };
enum kind { FUNCTION, DETERMINISTIC_FUNCTION, AGGREGATE, WINDOW_FUNCTION, COLLATION };

/* Python owns this memory. So no exception in Python can lose a connection, or close it twice. */
struct handle {
	struct connection *connection; /* NULL unless it is open. */
	/* Takes [topic, definition, group, [argument, ...]] from `output`. Sets `answer` to one value, unless it fails. */
	void (*ask)(size_t output_size);
	const unsigned char *answer;
	const unsigned char *output;
	size_t output_size;
};

struct cached {
	sqlite3_stmt *statement;
	char *sql;
	size_t size;
};

struct connection {
	struct handle *handle;
	sqlite3 *db;
	struct cached cache[CACHED_STATEMENTS]; /* The most recently used comes first. */
	sqlite3_stmt *unfinished;
	struct mp_writer rows;
	struct mp_writer question;
	int progress_steps; /* Python is also asked after so many instructions. */
	int steps_left;
	int64_t progress_due_at;
	bool is_running;
	bool lacks_stack;
	bool may_ask; /* True while a query runs, until Python fails to answer. */
};

struct definition {
	struct connection *connection;
	int number;
};

EXPORT int dbaccessor_query_open(struct handle *h, const char *uri, int busy_ms, int progress_steps);
EXPORT void dbaccessor_query_close(struct handle *h);
EXPORT int dbaccessor_query_authorize(struct handle *h);
EXPORT int dbaccessor_query_define(struct handle *h, int kind, const char *name, int arguments, int number);
EXPORT int dbaccessor_query_types(struct handle *h);
EXPORT void dbaccessor_query_end(struct handle *h);
EXPORT const char *dbaccessor_query_message(struct handle *h, int code);

static void begin_question(struct connection *c, enum topic topic, int definition, const void *group, int arguments)
{
	mp_clear(&c->question);
	mp_put_array(&c->question, 4);
	mp_put_integer(&c->question, topic);
	mp_put_integer(&c->question, definition);
	mp_put_integer(&c->question, (intptr_t)group);
	mp_put_array(&c->question, arguments);
}

/* Return Python's answer. Without one, return the type 0, and the query must fail. */
static struct mp_value ask(struct connection *c)
{
	struct handle *h = c->handle;
	h->answer = NULL;
	c->lacks_stack |= budget_take_stack_refusal();
	if (c->may_ask && !c->question.lacks_memory && !c->lacks_stack) {
		h->output = c->question.data;
		h->ask(c->question.size);
		budget_take_stack_refusal(); /* Python may have run other connections on this thread. */
	}
	c->may_ask = h->answer != NULL;
	return c->may_ask ? mp_take_value(&h->answer) : (struct mp_value){ 0 };
}

static int64_t now_nanoseconds(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * INT64_C(1000000000) + now.tv_nsec;
}

static void restart_progress(struct connection *c)
{
	c->steps_left = c->progress_steps;
	c->progress_due_at = now_nanoseconds() + PROGRESS_NANOSECONDS;
}

static int on_progress(void *connection)
{
	struct connection *c = connection;
	c->steps_left -= CLOCK_STEPS;
	if (c->may_ask && c->steps_left > 0 && now_nanoseconds() < c->progress_due_at) {
		return false;
	}
	begin_question(c, PROGRESS, 0, NULL, 0);
	bool must_end = ask(c).type == 0;
	restart_progress(c);
	return must_end;
}

static int on_authorize(void *connection, int action, const char *first, const char *second, const char *database,
			const char *view)
{
	struct connection *c = connection;
	(void)database;
	(void)view;
	begin_question(c, AUTHORIZE, 0, NULL, 3);
	mp_put_integer(&c->question, action);
	mp_put_string(&c->question, first);
	mp_put_string(&c->question, second);
	return ask(c).integer ? SQLITE_OK : SQLITE_DENY;
}

static int on_compare(void *definition, int left_size, const void *left, int right_size, const void *right)
{
	struct definition *d = definition;
	struct connection *c = d->connection;
	begin_question(c, COMPARE, d->number, NULL, 2);
	mp_put_bytes(&c->question, MP_STR32, left, (size_t)left_size);
	mp_put_bytes(&c->question, MP_STR32, right, (size_t)right_size);
	return (int)ask(c).integer;
}

static void set_result(sqlite3_context *context, struct mp_value value)
{
	switch (value.type) {
	case SQLITE_INTEGER:
		sqlite3_result_int64(context, value.integer);
		break;
	case SQLITE_FLOAT:
		sqlite3_result_double(context, value.real);
		break;
	case SQLITE_TEXT:
		sqlite3_result_text64(context, value.data, value.size, SQLITE_TRANSIENT, SQLITE_UTF8);
		break;
	case SQLITE_BLOB:
		sqlite3_result_blob64(context, value.data, value.size, SQLITE_TRANSIENT);
		break;
	case SQLITE_NULL:
		break;
	default:
		sqlite3_result_error(context, "user-defined function has no result", -1);
	}
}

static void call(sqlite3_context *context, enum topic topic, int count, sqlite3_value **arguments)
{
	struct definition *d = sqlite3_user_data(context);
	struct connection *c = d->connection;
	void *group = NULL; /* Only its address counts. */
	if (topic != CALL && (group = sqlite3_aggregate_context(context, 1)) == NULL) {
		sqlite3_result_error_nomem(context);
		return;
	}
	begin_question(c, topic, d->number, group, count);
	for (int i = 0; i < count; i++) {
		mp_put_value(&c->question, arguments[i]);
	}
	set_result(context, ask(c));
}

static void on_call(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	call(context, CALL, count, arguments);
}

static void on_step(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	call(context, STEP, count, arguments);
}

static void on_inverse(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	call(context, INVERSE, count, arguments);
}

static void on_value(sqlite3_context *context)
{
	call(context, VALUE, 0, NULL);
}

static void on_finalize(sqlite3_context *context)
{
	call(context, FINALIZE, 0, NULL);
}

static void forget(struct connection *c, struct cached entry)
{
	if (entry.statement == c->unfinished) {
		c->unfinished = NULL;
	}
	sqlite3_finalize(entry.statement);
	free(entry.sql);
}

static bool is_reusable(const struct connection *c, struct cached entry, struct mp_value sql)
{
	return entry.size == sql.size && entry.statement != NULL && entry.statement != c->unfinished &&
	       memcmp(entry.sql, sql.data, sql.size) == 0;
}

/* Make this statement the first of the cache. */
static int prepare(struct connection *c, struct mp_value sql)
{
	size_t place = 0;
	while (place < CACHED_STATEMENTS - 1 && !is_reusable(c, c->cache[place], sql)) {
		place++;
	}
	struct cached entry = c->cache[place];
	if (!is_reusable(c, entry, sql)) {
		int code = sqlite3_prepare_v2(c->db, sql.data, (int)sql.size, &entry.statement, NULL);
		if (entry.statement == NULL) {
			return code == SQLITE_OK ? SQLITE_MISUSE : code;
		}
		entry.size = sql.size;
		entry.sql = malloc(sql.size);
		if (entry.sql == NULL) {
			forget(c, entry);
			return SQLITE_NOMEM;
		}
		memcpy(entry.sql, sql.data, sql.size);
		forget(c, c->cache[place]);
	}
	memmove(&c->cache[1], &c->cache[0], place * sizeof entry);
	c->cache[0] = entry;
	return SQLITE_OK;
}

static int bind_value(sqlite3_stmt *statement, int position, struct mp_value value)
{
	switch (value.type) {
	case SQLITE_INTEGER:
		return sqlite3_bind_int64(statement, position, value.integer);
	case SQLITE_FLOAT:
		return sqlite3_bind_double(statement, position, value.real);
	case SQLITE_TEXT:
		return sqlite3_bind_text64(statement, position, value.data, value.size, SQLITE_TRANSIENT, SQLITE_UTF8);
	case SQLITE_BLOB:
		return sqlite3_bind_blob64(statement, position, value.data, value.size, SQLITE_TRANSIENT);
	case SQLITE_NULL:
		return sqlite3_bind_null(statement, position);
	default:
		return SQLITE_MISMATCH;
	}
}

static void reset(struct connection *c, sqlite3_stmt *statement)
{
	if (statement == c->unfinished) {
		c->unfinished = NULL;
	}
	sqlite3_reset(statement);
	sqlite3_clear_bindings(statement);
}

static int fetch(struct connection *c, sqlite3_stmt *statement, int max_rows)
{
	struct mp_writer *w = &c->rows;
	mp_put_array(w, 2);
	size_t rows = mp_put_array(w, 0);
	int count = 0;
	int code;
	while ((code = sqlite3_step(statement)) == SQLITE_ROW) {
		int columns = sqlite3_column_count(statement);
		mp_put_array(w, columns);
		for (int i = 0; i < columns; i++) {
			mp_put_value(w, sqlite3_column_value(statement, i));
		}
		count++;
		if (w->lacks_memory || (max_rows > 0 && (count == max_rows || w->size >= OUTPUT_BYTES))) {
			break;
		}
	}
	mp_set_count(w, rows, count);

	/* The names come last, because a step compiles the statement again if the schema has changed. */
	mp_put_array(w, sqlite3_column_count(statement));
	for (int i = 0; i < sqlite3_column_count(statement); i++) {
		const char *name = sqlite3_column_name(statement, i);
		w->lacks_memory |= name == NULL;
		mp_put_string(w, name);
	}
	/* A query that lacks memory ends here. It may run beside an unfinished one, and must not take its place. */
	if (code == SQLITE_ROW && !w->lacks_memory) {
		c->unfinished = statement;
	} else {
		reset(c, statement);
	}
	return code;
}

static int start(struct connection *c, const unsigned char *request, int max_rows)
{
	int count = mp_take_array(&request);
	int code = prepare(c, mp_take_value(&request));
	for (int position = 1; position < count && code == SQLITE_OK; position++) {
		code = bind_value(c->cache[0].statement, position, mp_take_value(&request));
	}
	return code == SQLITE_OK ? fetch(c, c->cache[0].statement, max_rows) : code;
}

/* Return NULL if the connection is closed, or within a call. A signal handler or a forked child may find it so. */
static struct connection *idle(struct handle *h)
{
	return h->connection != NULL && !h->connection->is_running ? h->connection : NULL;
}

/* Return NULL unless the connection is open and idle. */
sqlite3 *local_query_database(struct handle *h)
{
	return idle(h) == NULL ? NULL : h->connection->db;
}

/* Call this only after a query has succeeded. */
sqlite3_stmt *local_query_last_statement(struct handle *h)
{
	return h->connection->cache[0].statement;
}

/* Close the connection even if this fails. */
int dbaccessor_query_open(struct handle *h, const char *uri, int busy_ms, int progress_steps)
{
	struct connection *c = calloc(1, sizeof *c);
	if (c == NULL) {
		return SQLITE_NOMEM;
	}
	h->connection = c;
	c->handle = h;
	int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_URI | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_EXRESCODE;
	budget_take_stack_refusal();
	int code = sqlite3_open_v2(uri, &c->db, flags, NULL);
	if (code != SQLITE_OK) {
		return budget_take_stack_refusal() ? LACKS_STACK : code;
	}
	sqlite3_busy_timeout(c->db, busy_ms);
	sqlite3_limit(c->db, SQLITE_LIMIT_ATTACHED, 0);
	c->progress_steps = progress_steps;
	sqlite3_progress_handler(c->db, CLOCK_STEPS, on_progress, c);
	return sqlite3_db_config(c->db, SQLITE_DBCONFIG_FP_DIGITS, REAL_DIGITS, NULL);
}

void dbaccessor_query_close(struct handle *h)
{
	struct connection *c = idle(h);
	if (c == NULL) {
		return;
	}
	h->connection = NULL;
	for (int place = 0; place < CACHED_STATEMENTS; place++) {
		forget(c, c->cache[place]);
	}
	sqlite3_close(c->db);
	free(c->rows.data);
	free(c->question.data);
	free(c);
}

/* Ask Python about each statement from now on. SQLite also compiles the cached ones again. */
int dbaccessor_query_authorize(struct handle *h)
{
	struct connection *c = idle(h);
	return c == NULL ? SQLITE_MISUSE : sqlite3_set_authorizer(c->db, on_authorize, c);
}

/* Define a function or a collation. The questions about it have this `number`. */
int dbaccessor_query_define(struct handle *h, int kind, const char *name, int arguments, int number)
{
	struct connection *c = idle(h);
	if (c == NULL) {
		return SQLITE_MISUSE;
	}
	struct definition *d = malloc(sizeof *d);
	if (d == NULL) {
		return SQLITE_NOMEM;
	}
	*d = (struct definition){ c, number };
	int flags = SQLITE_UTF8 | (kind == DETERMINISTIC_FUNCTION ? SQLITE_DETERMINISTIC : 0);
	if (kind == COLLATION) {
		int code = sqlite3_create_collation_v2(c->db, name, flags, d, on_compare, free);
		if (code != SQLITE_OK) {
			free(d); /* The calls below do this themselves. */
		}
		return code;
	}
	if (kind == WINDOW_FUNCTION) {
		return sqlite3_create_window_function(c->db, name, arguments, flags, d, on_step, on_finalize, on_value,
						      on_inverse, free);
	}
	if (kind == AGGREGATE) {
		return sqlite3_create_function_v2(c->db, name, arguments, flags, d, NULL, on_step, on_finalize, free);
	}
	return sqlite3_create_function_v2(c->db, name, arguments, flags, d, on_call, NULL, NULL, free);
}

/* Start the query [sql, value, ...], or continue the unfinished one if `request` is NULL.
 *
 * Set `output` to [[row, ...], [name, ...]], and return SQLITE_DONE, or SQLITE_ROW if more rows may follow. If
 * `max_rows` is 0, the query runs to its end. Only such a query may start beside an unfinished one. */
int dbaccessor_query_run(struct handle *h, const unsigned char *request, int max_rows)
{
	struct connection *c = idle(h);
	if (c == NULL || (request == NULL ? c->unfinished == NULL : c->unfinished != NULL && max_rows > 0)) {
		return SQLITE_MISUSE;
	}
	mp_clear(&c->rows);
	restart_progress(c);
	c->is_running = true;
	c->may_ask = true;
	c->lacks_stack = false;
	budget_take_stack_refusal();
	int code = request != NULL ? start(c, request, max_rows) : fetch(c, c->unfinished, max_rows);
	if (c->lacks_stack || budget_take_stack_refusal()) {
		code = LACKS_STACK; /* SQLite may report another error, or none. */
	} else if (c->rows.lacks_memory || c->question.lacks_memory) {
		code = SQLITE_NOMEM;
	} else if (!c->may_ask) {
		code = SQLITE_ABORT; /* A collation cannot tell SQLite that it has failed. */
	}
	mp_clear(&c->question);
	c->may_ask = false;
	c->is_running = false;
	h->output = c->rows.data;
	h->output_size = c->rows.size;
	return code;
}

/* Set `output` to [[], [declared type, ...]] for the columns of the query that has started last. "" means none. */
int dbaccessor_query_types(struct handle *h)
{
	struct connection *c = idle(h);
	if (c == NULL || c->cache[0].statement == NULL) {
		return SQLITE_MISUSE;
	}
	sqlite3_stmt *statement = c->cache[0].statement;
	mp_clear(&c->rows);
	mp_put_array(&c->rows, 2);
	mp_put_array(&c->rows, 0);
	mp_put_array(&c->rows, sqlite3_column_count(statement));
	for (int i = 0; i < sqlite3_column_count(statement); i++) {
		const char *type = sqlite3_column_decltype(statement, i);
		mp_put_string(&c->rows, type != NULL ? type : "");
	}
	h->output = c->rows.data;
	h->output_size = c->rows.size;
	return c->rows.lacks_memory ? SQLITE_NOMEM : SQLITE_OK;
}

/* End the unfinished query, if there is one. */
void dbaccessor_query_end(struct handle *h)
{
	struct connection *c = idle(h);
	if (c != NULL && c->unfinished != NULL) {
		reset(c, c->unfinished);
		mp_clear(&c->rows);
	}
}

/* Return the message for the code that the last call has returned. */
const char *dbaccessor_query_message(struct handle *h, int code)
{
	struct connection *c = idle(h);
	if (code == LACKS_STACK) {
		return "the statement needs more stack than its thread may use: " STACK_REMEDY;
	}
	return c != NULL && sqlite3_extended_errcode(c->db) == code ? sqlite3_errmsg(c->db) : sqlite3_errstr(code);
}
