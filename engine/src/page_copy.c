/* The SQL functions with which an import reads and replaces the pages of a database.
 * lib/dbaccessor/backup/page_requests.py calls them.
 *
 * A transaction that has written a page only commits if the database passes the check that a node applies to a
 * snapshot. So whatever a client sends, every member can still restart.
 *
 * While an import replaces a database in several commits, the header has a marker. Every statement that has read such a
 * header fails, unless its connection is the import's. */

#include <string.h>

#include "client.h"
#include "xxhash.h"

#define PAGE_BYTES 4096
/* SQLite never stores anything in this page. */
#define LOCK_PAGE ((1 << 30) / PAGE_BYTES + 1)
#define MAX_READ_PAGES 256
/* As in lib/dbaccessor/backup/replacement.py. */
#define MARKER "dbaccessor replacing"
#define MARKER_OFFSET 72

/* engine/sqlite_appendix.c */
sqlite3_int64 dbaccessor_database_bytes(sqlite3 *db);
int dbaccessor_read_database(sqlite3 *db, void *buffer, int size, sqlite3_int64 offset);
int dbaccessor_cached_header_has(sqlite3 *db, int offset, const void *bytes, int size);
int dbaccessor_write_pages(sqlite3 *db, sqlite3_int64 first, int count, const unsigned char *content);
int dbaccessor_truncate_pages(sqlite3 *db, sqlite3_int64 count);

/* engine/src/overlay.c */
int overlay_check(sqlite3 *source, int (*check)(const char *name, const char *vfs));

/* Continue `digest` over consecutive pages. The first page is left out, because the leader changes its header. */
EXPORT int64_t dbaccessor_digest_pages(int64_t digest, int64_t first, int64_t count, const char *content)
{
	for (int64_t number = first; number < first + count; number++, content += PAGE_BYTES) {
		if (number != 1 && number != LOCK_PAGE) {
			digest = (int64_t)XXH64(content, PAGE_BYTES, (uint64_t)digest);
		}
	}
	return digest;
}

static bool may_use_pages(const struct client *client)
{
	return !client->is_confined && strcmp(client->gateway->leader->db->filename, "controller") != 0;
}

/* Return the function's client, or else set an error and return NULL. */
static struct client *admit(sqlite3_context *context)
{
	struct client *client = sqlite3_user_data(context);

	if (!may_use_pages(client)) {
		sqlite3_result_error(context, "this connection may not read or write pages", -1);
		return NULL;
	}
	if (sqlite3_txn_state(client->db, "main") != SQLITE_TXN_WRITE) {
		sqlite3_result_error(context, "pages can only be read or written after BEGIN IMMEDIATE", -1);
		return NULL;
	}
	return client;
}

static void report(sqlite3_context *context, int code)
{
	if (code == SQLITE_MISUSE) {
		sqlite3_result_error(context, "these pages are incomplete, out of range, or in use by the statement",
				     -1);
	} else if (code == SQLITE_FORMAT) {
		sqlite3_result_error(context, "the database has another text encoding, page size or journal mode", -1);
	} else if (code != SQLITE_OK) {
		sqlite3_result_error_code(context, code);
	}
}

static int read_page(sqlite3 *db, int64_t number, char *content)
{
	if (number == LOCK_PAGE) {
		memset(content, 0, PAGE_BYTES);
		return SQLITE_OK;
	}
	return dbaccessor_read_database(db, content, PAGE_BYTES, (number - 1) * PAGE_BYTES);
}

/* Takes the first page's number, and a count. */
static void read_pages(sqlite3_context *context, int argument_count, sqlite3_value **arguments)
{
	(void)argument_count;
	struct client *client = admit(context);
	int64_t first = sqlite3_value_int64(arguments[0]);
	int count = sqlite3_value_int(arguments[1]);

	if (client == NULL) {
		return;
	}
	if (first < 1 || count < 1 || count > MAX_READ_PAGES ||
	    first - 1 > dbaccessor_database_bytes(client->db) / PAGE_BYTES - count) {
		report(context, SQLITE_MISUSE);
		return;
	}
	char *content = sqlite3_malloc(count * PAGE_BYTES);
	int code = content == NULL ? SQLITE_NOMEM : SQLITE_OK;
	for (int n = 0; n < count && code == SQLITE_OK; n++) {
		code = read_page(client->db, first + n, content + n * PAGE_BYTES);
	}
	if (code == SQLITE_OK) {
		sqlite3_result_blob(context, content, count * PAGE_BYTES, sqlite3_free);
	} else {
		sqlite3_free(content);
		report(context, code);
	}
}

/* Takes the first page's number, and the content of consecutive pages. */
static void write_pages(sqlite3_context *context, int argument_count, sqlite3_value **arguments)
{
	(void)argument_count;
	struct client *client = admit(context);
	int64_t first = sqlite3_value_int64(arguments[0]);
	const unsigned char *content = sqlite3_value_blob(arguments[1]);
	int bytes = sqlite3_value_bytes(arguments[1]);

	if (client != NULL) {
		bool is_whole = content != NULL && bytes % PAGE_BYTES == 0;
		client->has_written_pages = true;
		report(context, is_whole ? dbaccessor_write_pages(client->db, first, bytes / PAGE_BYTES, content)
					 : SQLITE_MISUSE);
	}
}

/* Takes a page count, and cuts the database off there. Returns the digest of the remaining pages. */
static void finish_pages(sqlite3_context *context, int argument_count, sqlite3_value **arguments)
{
	(void)argument_count;
	struct client *client = admit(context);
	int64_t count = sqlite3_value_int64(arguments[0]);
	int64_t digest = 0;
	char content[PAGE_BYTES];

	if (client == NULL) {
		return;
	}
	client->has_written_pages = true;
	int code = dbaccessor_truncate_pages(client->db, count);
	for (int64_t number = 1; number <= count && code == SQLITE_OK; number++) {
		code = read_page(client->db, number, content);
		if (code == SQLITE_OK) {
			digest = dbaccessor_digest_pages(digest, number, 1, content);
		}
	}
	sqlite3_result_int64(context, digest);
	report(context, code);
}

/* Let this connection use the database while it is being replaced. Returns whether it may. */
static void declare_import(sqlite3_context *context, int argument_count, sqlite3_value **arguments)
{
	(void)argument_count, (void)arguments;
	struct client *client = sqlite3_user_data(context);

	client->is_import = may_use_pages(client);
	sqlite3_result_int(context, client->is_import);
}

bool page_copy_keeps_out(struct client *client)
{
	bool is_kept_out = !client->is_import &&
			   dbaccessor_cached_header_has(client->db, MARKER_OFFSET, MARKER, sizeof MARKER - 1);
	if (is_kept_out) {
		client->account->refusal = REFUSED_DURING_REPLACEMENT;
	}
	return is_kept_out;
}

void page_copy_check(struct client *client)
{
	page_copy_keeps_out(client);
	if (client->has_written_pages && client->account->refusal == NOT_REFUSED) {
		int code = overlay_check(client->db, python.check_database);
		/* If the check has run out of memory, the budget has recorded that reason. */
		if (code != SQLITE_OK && client->account->refusal == NOT_REFUSED) {
			client->account->refusal = REFUSED_FOR_PAGES;
		}
	}
	client->has_written_pages = false;
}

static const struct {
	const char *name;
	int arguments;
	void (*call)(sqlite3_context *, int, sqlite3_value **);
} FUNCTIONS[] = {
	{ "ha_controller_declare_import", 0, declare_import },
	{ "ha_controller_read_pages", 2, read_pages },
	{ "ha_controller_write_pages", 2, write_pages },
	{ "ha_controller_finish_pages", 1, finish_pages },
};

int page_copy_set_up(struct client *client, sqlite3 *db)
{
	int code = SQLITE_OK;

	client->has_written_pages = false;
	client->is_import = false;
	for (size_t n = 0; n < sizeof FUNCTIONS / sizeof *FUNCTIONS && code == SQLITE_OK; n++) {
		code = sqlite3_create_function(db, FUNCTIONS[n].name, FUNCTIONS[n].arguments,
					       SQLITE_UTF8 | SQLITE_DIRECTONLY, client, FUNCTIONS[n].call, NULL, NULL);
	}
	return code;
}
