/* Tells Python which clients have held a write lock for long, for lib/dbaccessor/member/proxy/lock_holders.py.
 *
 * A statement only notes the time. A node's tick lists the holder, so a short transaction never takes the mutex. */

#include <pthread.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "client.h"
#include "src/conn.h"
#include "src/utils.h"

#define MAX_LISTED 64
#define MIN_LISTED_MILLISECONDS 1000

/* A write lock, as Python sees it. */
struct write_lock {
	uint64_t client; /* 0 in an unused slot. */
	uint64_t node;
	uint64_t milliseconds;
	char database[136];
	char socket[112]; /* The abstract name of the client's socket, without its first byte. Empty if it has none. */
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct write_lock listed[MAX_LISTED];

static raft_time now(const struct client *client)
{
	struct raft_io *io = client->gateway->raft->io;
	return io->time(io);
}

static struct write_lock describe(const struct client *client)
{
	const struct gateway *gateway = client->gateway;
	const struct conn *conn = CONTAINER_OF(gateway, struct conn, gateway);
	struct write_lock lock = { client->id, gateway->raft->id, now(client) - client->locked_at, "", "" };
	struct sockaddr_un peer = { 0 };
	socklen_t size = sizeof peer;
	uv_os_fd_t descriptor;

	snprintf(lock.database, sizeof lock.database, "%s", gateway->leader->db->filename);
	if (uv_fileno((uv_handle_t *)conn->transport.stream, &descriptor) == 0 &&
	    getpeername(descriptor, (struct sockaddr *)&peer, &size) == 0 && peer.sun_family == AF_UNIX) {
		snprintf(lock.socket, sizeof lock.socket, "%.*s", (int)sizeof peer.sun_path - 1, peer.sun_path + 1);
	}
	return lock;
}

void write_locks_note_statement(struct client *client)
{
	/* A statement gets the lock before it runs, so SQLite has no write transaction yet if the lock is new. */
	if (holds_write_lock(client) && sqlite3_txn_state(client->gateway->leader->conn, NULL) != SQLITE_TXN_WRITE) {
		write_locks_remove(client);
		client->locked_at = now(client);
	}
}

void write_locks_update(struct client *client)
{
	if (client->file == NULL || !holds_write_lock(client)) {
		write_locks_remove(client);
		return;
	}
	if (client->locked_at == 0) { /* Its first statement is waiting for a barrier. */
		client->locked_at = now(client);
	}
	if (now(client) - client->locked_at < MIN_LISTED_MILLISECONDS) {
		return;
	}
	struct write_lock lock = describe(client);

	pthread_mutex_lock(&mutex);
	for (size_t n = 0; n < MAX_LISTED && client->listed_lock == NULL; n++) {
		if (listed[n].client == 0) {
			client->listed_lock = &listed[n];
		}
	}
	if (client->listed_lock != NULL) {
		*client->listed_lock = lock;
	}
	pthread_mutex_unlock(&mutex);
}

void write_locks_remove(struct client *client)
{
	client->locked_at = 0;
	if (client->listed_lock != NULL) {
		pthread_mutex_lock(&mutex);
		client->listed_lock->client = 0;
		pthread_mutex_unlock(&mutex);
		client->listed_lock = NULL;
	}
}

/* Copy up to `capacity` locks of this process's nodes into `locks`, and return how many. Any thread may call this. */
EXPORT size_t dbaccessor_list_write_locks(struct write_lock *locks, size_t capacity)
{
	size_t count = 0;

	pthread_mutex_lock(&mutex);
	for (size_t n = 0; n < MAX_LISTED && count < capacity; n++) {
		if (listed[n].client != 0) {
			locks[count++] = listed[n];
		}
	}
	pthread_mutex_unlock(&mutex);
	return count;
}
