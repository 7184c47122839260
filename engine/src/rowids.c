/* See rowids.h. */

#include "rowids.h"

#include <pthread.h>
#include <stddef.h>

struct counter {
	struct counter *next;
	unsigned root_page;
	sqlite3_int64 last_reserved;
	uint64_t last_transaction;
	sqlite3_int64 last_taken;
};

struct rowids {
	struct rowids *next;
	const void *database;
	unsigned users;
	struct counter *counters;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct rowids *databases;

static sqlite3_int64 larger(sqlite3_int64 first, sqlite3_int64 second)
{
	return first > second ? first : second;
}

/* Hold the lock. Return the link to the database's counters, which is NULL if it has none. */
static struct rowids **find_database(const void *database)
{
	struct rowids **link = &databases;

	while (*link != NULL && (*link)->database != database) {
		link = &(*link)->next;
	}
	return link;
}

/* Hold the lock. Return NULL without memory. A table that inherits a dropped one's counter merely gets higher ids. */
static struct counter *find_counter(struct rowids *rowids, unsigned root_page)
{
	struct counter *counter = rowids->counters;

	while (counter != NULL && counter->root_page != root_page) {
		counter = counter->next;
	}
	if (counter == NULL && (counter = sqlite3_malloc(sizeof *counter)) != NULL) {
		*counter = (struct counter){ .next = rowids->counters, .root_page = root_page };
		rowids->counters = counter;
	}
	return counter;
}

struct rowids *rowids_open(const void *database)
{
	pthread_mutex_lock(&lock);
	struct rowids **link = find_database(database);
	if (*link == NULL && (*link = sqlite3_malloc(sizeof **link)) != NULL) {
		**link = (struct rowids){ .database = database };
	}
	struct rowids *rowids = *link;
	if (rowids != NULL) {
		rowids->users++;
	}
	pthread_mutex_unlock(&lock);
	return rowids;
}

void rowids_close(struct rowids *rowids)
{
	pthread_mutex_lock(&lock);
	if (--rowids->users == 0) {
		*find_database(rowids->database) = rowids->next;
		for (struct counter *counter = rowids->counters, *next; counter != NULL; counter = next) {
			next = counter->next;
			sqlite3_free(counter);
		}
		sqlite3_free(rowids);
	}
	pthread_mutex_unlock(&lock);
}

int rowids_reserve(struct rowids *rowids, unsigned root_page, uint64_t transaction, sqlite3_int64 *rowid)
{
	pthread_mutex_lock(&lock);
	struct counter *counter = find_counter(rowids, root_page);
	if (counter != NULL) {
		sqlite3_int64 largest = larger(*rowid - 1, larger(counter->last_reserved, counter->last_taken));
		/* Without room, SQLite's own choice stays, and concurrent inserts conflict. */
		if (largest < INT64_MAX - 2 * ROWID_STRIDE) {
			sqlite3_int64 next_run = ((largest + ROWID_STRIDE / 2) / ROWID_STRIDE + 1) * ROWID_STRIDE;
			*rowid = counter->last_transaction == transaction ? largest + 1 : next_run;
			counter->last_reserved = *rowid;
			counter->last_transaction = transaction;
		}
	}
	pthread_mutex_unlock(&lock);
	return counter == NULL ? SQLITE_NOMEM : SQLITE_OK;
}

int rowids_note_taken(struct rowids *rowids, unsigned root_page, sqlite3_int64 rowid)
{
	pthread_mutex_lock(&lock);
	struct counter *counter = find_counter(rowids, root_page);
	if (counter != NULL) {
		counter->last_taken = larger(counter->last_taken, rowid);
	}
	pthread_mutex_unlock(&lock);
	return counter == NULL ? SQLITE_NOMEM : SQLITE_OK;
}

bool rowids_is_overtaken(struct rowids *rowids, unsigned root_page, sqlite3_int64 rowid)
{
	pthread_mutex_lock(&lock);
	const struct counter *counter = find_counter(rowids, root_page);
	bool is_overtaken = counter == NULL || (counter->last_taken > 0 && rowid <= counter->last_taken);
	pthread_mutex_unlock(&lock);
	return is_overtaken;
}
