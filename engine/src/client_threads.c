/* Limits how many statements run at once. The others wait here, without a thread.
 *
 * Each running statement keeps one of the pool's 64 threads. If slow queries kept them all, raft could not write to its
 * disk. If those of applications kept nearly all, no lease could be renewed. The holder of a write lock never waits,
 * because each database has only one.
 *
 * Everything here runs on the thread of a node's loop. A node has a thread of its own, so its lists are thread-local. */

#include "client.h"

#define MAX_RUNNING 52

static const struct {
	unsigned per_database;
	unsigned in_all;
} LIMITS[] = {
	[LANE_ORDINARY] = { MAX_RUNNING, MAX_RUNNING },
	[LANE_APPLICATION_READER] = { 16, 32 },
	/* A writer sends a few short statements before it takes the lock. Slow reads must not delay them. */
	[LANE_APPLICATION_WRITER] = { 4, 12 },
};

static _Thread_local queue running;
static _Thread_local queue waiting;

/* The running statements, as one client sees them. */
struct load {
	unsigned in_all;
	unsigned in_lane;
	unsigned in_lane_and_database;
};

static struct load load_for(const struct client *client)
{
	struct load load = { 0 };
	queue *item;

	QUEUE_FOREACH(item, &running) {
		const struct client *other = QUEUE_DATA(item, struct client, thread_queue);
		bool shares_lane = other->lane == client->lane;
		load.in_all++;
		load.in_lane += shares_lane;
		load.in_lane_and_database += shares_lane && other->gateway->leader->db == client->gateway->leader->db;
	}
	return load;
}

static bool has_room(const struct client *client, struct load load)
{
	return load.in_all < MAX_RUNNING && load.in_lane < LIMITS[client->lane].in_all &&
	       load.in_lane_and_database < LIMITS[client->lane].per_database;
}

/* Return the waiting client that goes next, or NULL.
 *
 * The database with the fewest running statements goes first, so that it does not wait behind another's backlog. */
static struct client *choose_next(void)
{
	struct client *next = NULL;
	unsigned fewest = UINT_MAX;
	queue *item;

	QUEUE_FOREACH(item, &waiting) {
		struct client *client = QUEUE_DATA(item, struct client, thread_queue);
		if (client->gateway->leader->aborting) {
			return client;
		}
		struct load load = load_for(client);
		if (has_room(client, load) && load.in_lane_and_database < fewest) {
			next = client;
			fewest = load.in_lane_and_database;
		}
	}
	return next;
}

static void on_finished(struct raft_io_async_work *work, int result);

static int start(struct client *client)
{
	struct gateway *gateway = client->gateway;

	client->is_running = true;
	client_reads_update(client);
	int code = gateway->raft->io->async_work(gateway->raft->io, &gateway->work, on_finished);
	client->is_running = code == RAFT_OK;
	if (client->is_running) {
		queue_insert_tail(&running, &client->thread_queue);
	}
	return code;
}

static void start_waiting_statements(void)
{
	struct client *client;

	while ((client = choose_next()) != NULL) {
		struct leader *leader = client->gateway->leader;
		queue_remove(&client->thread_queue);
		/* An aborted statement needs no thread, and a node that stops has none for it. */
		if (leader->aborting || start(client) != RAFT_OK) {
			leader_exec_result(leader->exec, RAFT_EXEC_ABORTED);
			client->done(&client->gateway->work, SQLITE_INTERRUPT);
		}
	}
}

static void on_finished(struct raft_io_async_work *work, int result)
{
	struct exec *exec = work->data;
	struct client *client = ((struct gateway *)exec->data)->host;

	queue_remove(&client->thread_queue);
	client->is_running = false;
	client_reads_update(client);
	start_waiting_statements();
	client->done(work, result);
}

int client_threads_submit(struct client *client, raft_io_async_work_cb done)
{
	if (running.next == NULL) {
		queue_init(&running);
		queue_init(&waiting);
	}
	client->done = done;
	client->lane = LANE_ORDINARY;
	if (client->is_confined) {
		bool is_writer = client->is_declared_writer && !client->gateway->leader->read_only &&
				 !client->concurrent.is_private;
		client->lane = is_writer ? LANE_APPLICATION_WRITER : LANE_APPLICATION_READER;
	}
	if (holds_write_lock(client) || has_room(client, load_for(client))) {
		return start(client);
	}
	queue_insert_tail(&waiting, &client->thread_queue);
	return RAFT_OK;
}
