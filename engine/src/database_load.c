/* Counts each database's commits, lock waits and conflicts, for lib/dbaccessor/dqlite/database_load.py.
 *
 * A statement that has none of these, such as any query, never takes the mutex. */

#include "database_load.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "client.h"

/* Each bucket's bound is twice the previous one. The last bucket has no bound. */
#define FIRST_BOUND_NANOSECONDS UINT64_C(250000)
#define BUCKETS 17

/* One database's totals, as Python sees them. */
struct database_load {
	uint64_t commits;
	uint64_t commit_nanoseconds;
	uint64_t waits;
	uint64_t wait_nanoseconds;
	uint64_t lock_conflicts;
	uint64_t snapshot_conflicts;
	char database[64]; /* No listed database has a longer name. */
};

/* The totals outlive their node, so that they continue after it has been restarted in this process. */
struct entry {
	struct database_load load;
	struct entry *next;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct entry *entries;
/* All databases share the Raft log, and so the distribution of their commits' durations. */
static uint64_t commit_buckets[BUCKETS];
static uint64_t commit_nanoseconds;

/* Return the database's totals, or NULL if it cannot have any. Hold the mutex. */
static struct database_load *load_of(struct db *db)
{
	if (db->host != NULL || strlen(db->filename) >= sizeof entries->load.database) {
		return db->host;
	}
	struct entry *entry = entries;
	while (entry != NULL && strcmp(entry->load.database, db->filename) != 0) {
		entry = entry->next;
	}
	if (entry == NULL && (entry = calloc(1, sizeof *entry)) != NULL) {
		snprintf(entry->load.database, sizeof entry->load.database, "%s", db->filename);
		entry->next = entries;
		entries = entry;
	}
	db->host = entry == NULL ? NULL : &entry->load;
	return db->host;
}

static void add_commits(struct database_load *load, unsigned count, uint64_t nanoseconds)
{
	unsigned bucket = 0;

	while (bucket < BUCKETS - 1 && nanoseconds > FIRST_BOUND_NANOSECONDS << bucket) {
		bucket++;
	}
	commit_buckets[bucket] += count;
	commit_nanoseconds += count * nanoseconds;
	load->commits += count;
	load->commit_nanoseconds += count * nanoseconds;
}

void database_load_note_statement(struct exec *exec)
{
	const struct client *client = ((struct gateway *)exec->data)->host;
	bool has_committed = exec->proposed && exec->proposal_status == RAFT_OK;
	bool is_outdated = exec->status == RAFT_ERROR &&
			   (sqlite3_extended_errcode(exec->leader->conn) == SQLITE_BUSY_SNAPSHOT ||
			    client->share.error == SQLITE_BUSY_SNAPSHOT);

	if (!has_committed && !is_outdated && exec->waited == 0) {
		return;
	}
	pthread_mutex_lock(&mutex);
	struct database_load *load = load_of(exec->leader->db);
	if (load != NULL) {
		if (has_committed) {
			add_commits(load, 1 + client->share.included_guests, uv_hrtime() - exec->polled_at);
		}
		load->waits += exec->waited > 0;
		load->wait_nanoseconds += exec->waited;
		load->lock_conflicts += exec->status == RAFT_BUSY;
		load->snapshot_conflicts += is_outdated;
	}
	pthread_mutex_unlock(&mutex);
}

/* Our own client reads and writes on different connections, so SQLite cannot see that its snapshot is outdated.
 * See lib/dbaccessor/client/sync/snapshot.py. It finds out while it holds the write lock, so no other call counts. */
static void count_conflict(sqlite3_context *context, int count, sqlite3_value **arguments)
{
	(void)count, (void)arguments;
	if (sqlite3_txn_state(sqlite3_context_db_handle(context), "main") != SQLITE_TXN_WRITE) {
		return;
	}
	pthread_mutex_lock(&mutex);
	struct database_load *load = load_of(sqlite3_user_data(context));
	if (load != NULL) {
		load->snapshot_conflicts++;
	}
	pthread_mutex_unlock(&mutex);
}

int database_load_set_up(struct leader *leader)
{
	return sqlite3_create_function(leader->conn, "ha_controller_count_conflict", 0, SQLITE_UTF8 | SQLITE_DIRECTONLY,
				       leader->db, count_conflict, NULL, NULL);
}

/* Copy the totals of up to `capacity` databases, and return how many there are. Any thread may call this. */
EXPORT size_t dbaccessor_list_database_loads(struct database_load *loads, size_t capacity)
{
	size_t count = 0;

	pthread_mutex_lock(&mutex);
	for (const struct entry *entry = entries; entry != NULL; entry = entry->next, count++) {
		if (count < capacity) {
			loads[count] = entry->load;
		}
	}
	pthread_mutex_unlock(&mutex);
	return count;
}

/* Copy the number of commits in each bucket, and return their total duration. Any thread may call this. */
EXPORT uint64_t dbaccessor_read_commit_durations(uint64_t buckets[BUCKETS])
{
	pthread_mutex_lock(&mutex);
	memcpy(buckets, commit_buckets, sizeof commit_buckets);
	uint64_t nanoseconds = commit_nanoseconds;
	pthread_mutex_unlock(&mutex);
	return nanoseconds;
}
