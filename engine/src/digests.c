/* See digests.h. */

#define SQLITE_ENABLE_PREUPDATE_HOOK

#include "digests.h"

#include <string.h>

/* Raise this with any change to this file or to a SQLite patch that changes a digest. Programs then leave their
 * transactions to a leader of another version. */
#define VERSION 2

/* engine/sqlite_appendix.c */
int dbaccessor_has_random_rowid(sqlite3 *db);
int dbaccessor_is_nested(sqlite3 *db);
void dbaccessor_list_estimates(sqlite3 *db, void (*take)(void *, int root_page, int position, int value),
			       void *context);

/* Each step is reversible, so two inputs that differ in one word never have the same digest. */
static uint64_t add_word(uint64_t digest, uint64_t word)
{
	digest = (digest ^ word) * UINT64_C(0x9E3779B97F4A7C15);
	return (digest ^ digest >> 32) + 1;
}

static uint64_t add_bytes(uint64_t digest, const void *data, size_t size)
{
	digest = add_word(digest, size);
	for (size_t offset = 0; data != NULL && offset < size; offset += sizeof(uint64_t)) {
		uint64_t word = 0;
		memcpy(&word, (const char *)data + offset, size - offset < sizeof word ? size - offset : sizeof word);
		digest = add_word(digest, word);
	}
	return digest;
}

static uint64_t add_value(uint64_t digest, sqlite3_value *value)
{
	int type = sqlite3_value_type(value);
	digest = add_word(digest, (uint64_t)type);
	if (type == SQLITE_INTEGER) {
		return add_word(digest, (uint64_t)sqlite3_value_int64(value));
	}
	if (type == SQLITE_FLOAT) {
		double real = sqlite3_value_double(value);
		return add_bytes(digest, &real, sizeof real);
	}
	const void *data = sqlite3_value_blob(value);
	return add_bytes(digest, data, (size_t)sqlite3_value_bytes(value));
}

static uint64_t add_row(uint64_t digest, sqlite3 *db, int (*read_column)(sqlite3 *, int, sqlite3_value **))
{
	for (int column = 0; column < sqlite3_preupdate_count(db); column++) {
		sqlite3_value *value = NULL;
		/* A virtual generated column has no value. */
		if (read_column(db, column, &value) == SQLITE_OK && value != NULL) {
			digest = add_value(digest, value);
		}
	}
	return digest;
}

static bool is_shadow_table(sqlite3 *db, const char *table, const char *pattern)
{
	return dbaccessor_is_nested(db) && sqlite3_strglob(pattern, table) == 0;
}

static void add_change(void *data, sqlite3 *db, int operation, const char *schema, const char *table,
		       sqlite3_int64 old_rowid, sqlite3_int64 new_rowid)
{
	(void)schema;
	struct changes *changes = data;

	/* FTS5 also empties its buffer for statements that the leader never gets. That writes these three tables, and
	 * raises a counter that goes into later rows of the fourth. */
	if (is_shadow_table(db, table, "*_data") || is_shadow_table(db, table, "*_idx") ||
	    is_shadow_table(db, table, "*_config")) {
		return;
	}
	bool has_repeatable_values = !is_shadow_table(db, table, "*_docsize");
	uint64_t digest = add_word((uint64_t)changes->digest, (uint64_t)operation);

	digest = add_bytes(digest, table, strlen(table));
	digest = add_word(digest, (uint64_t)old_rowid);
	digest = add_word(digest, (uint64_t)new_rowid);
	/* In a WITHOUT ROWID table, both rowids are 0, and only the values tell which row it was. */
	if (has_repeatable_values && operation != SQLITE_INSERT && old_rowid == 0) {
		digest = add_row(digest, db, sqlite3_preupdate_old);
	}
	if (has_repeatable_values && operation != SQLITE_DELETE) {
		digest = add_row(digest, db, sqlite3_preupdate_new);
	}
	changes->digest = (int64_t)digest;
	changes->has_random_rowid |= dbaccessor_has_random_rowid(db);
}

void digests_watch(sqlite3 *db, struct changes *changes)
{
	if (changes != NULL) {
		*changes = (struct changes){ 0 };
	}
	sqlite3_preupdate_hook(db, changes == NULL ? NULL : add_change, changes);
}

/* A sum does not depend on the order of the tables. */
static void add_estimate(void *data, int root_page, int position, int value)
{
	uint64_t *sum = data;
	*sum += add_word(add_word(add_word(0, (uint64_t)root_page), (uint64_t)position), (uint64_t)value);
}

int64_t digests_of_estimates(sqlite3 *db)
{
	uint64_t sum = 0;
	dbaccessor_list_estimates(db, add_estimate, &sum);
	return (int64_t)sum;
}

int64_t digests_of_build(void)
{
	return (int64_t)add_bytes(VERSION, sqlite3_sourceid(), strlen(sqlite3_sourceid()));
}
