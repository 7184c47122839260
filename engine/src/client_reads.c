/* Tells Python which clients read, and ends a read on request.
 *
 * A read is a query or a read-only transaction. It keeps its database's write-ahead log from being emptied.
 * lib/dbaccessor/dqlite/workarounds/wal_watch.py and reader_gate.py decide what to do about that. */

#include <pthread.h>

#include "client.h"
#include "src/vfs.h"

/* A client with an open database, as Python sees it. */
struct client_state {
	uint64_t id;
	uint64_t read; /* A number that no other read has, or 0 if the client does not read. */
	unsigned frames; /* The length of its database's write-ahead log. */
	bool is_running;
};

/* The lock guards the list, and the fields `file`, `read` and `read_to_end` of its clients. Only a node's loop writes
 * the first two, so it may read them without the lock. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static queue open_clients = { &open_clients, &open_clients };
static uint64_t last_read;

void client_reads_add(struct client *client)
{
	pthread_mutex_lock(&lock);
	sqlite3_file_control(client->gateway->leader->conn, "main", SQLITE_FCNTL_FILE_POINTER, &client->file);
	client->read = 0;
	client->was_ended = false;
	queue_insert_tail(&open_clients, &client->open_queue);
	pthread_mutex_unlock(&lock);
}

void client_reads_remove(struct client *client)
{
	pthread_mutex_lock(&lock);
	if (client->file != NULL) {
		queue_remove(&client->open_queue);
		client->file = NULL;
	}
	pthread_mutex_unlock(&lock);
}

void client_reads_update(struct client *client)
{
	const struct leader *leader = client->gateway->leader;
	bool reads = !holds_write_lock(client) &&
		     (client->is_running || sqlite3_txn_state(leader->conn, "main") != SQLITE_TXN_NONE);

	if (!reads && !client->is_running && leader->exec != NULL && leader->exec->status == RAFT_OK) {
		/* The read has finished by itself, so the client's next one is not to blame. */
		client->was_ended = false;
	}
	pthread_mutex_lock(&lock);
	if (!reads) {
		client->read = 0;
	} else if (client->read == 0) {
		client->read = ++last_read;
	}
	pthread_mutex_unlock(&lock);
}

void client_reads_end_if_asked(struct client *client)
{
	if (client->file == NULL) {
		return;
	}
	client_reads_update(client);
	pthread_mutex_lock(&lock);
	bool is_asked = client->read != 0 && client->read == client->read_to_end;
	pthread_mutex_unlock(&lock);
	if (is_asked) {
		/* Closing the database keeps the transaction from going on with newer data. */
		client->was_ended = true;
		gateway__close_leader(client->gateway);
	}
}

/* Fill `states` with up to `capacity` clients of this process's nodes. Return how many clients there are. */
EXPORT size_t dbaccessor_list_clients(struct client_state *states, size_t capacity)
{
	size_t count = 0;
	queue *item;

	pthread_mutex_lock(&lock);
	QUEUE_FOREACH(item, &open_clients) {
		const struct client *client = QUEUE_DATA(item, struct client, open_queue);
		if (count < capacity) {
			states[count] = (struct client_state){
				client->id,
				client->read,
				VfsFrameCount(client->file),
				client->is_running,
			};
		}
		count++;
	}
	pthread_mutex_unlock(&lock);
	return count;
}

/* Have the node end this read within a tenth of a second, unless it is over by then. */
EXPORT void dbaccessor_end_read(uint64_t read)
{
	queue *item;

	pthread_mutex_lock(&lock);
	QUEUE_FOREACH(item, &open_clients) {
		struct client *client = QUEUE_DATA(item, struct client, open_queue);
		if (client->read == read) {
			client->read_to_end = read;
		}
	}
	pthread_mutex_unlock(&lock);
}
