/* The host's part in replicating a large transaction in parts, which patches 0141 and 0142 do.
 * lib/dbaccessor/member/transaction_limit.py chooses the settings. */

#include <pthread.h>
#include <stdio.h>

#include "client.h"
#include "src/server.h"

/* No snapshot shortens the log while parts are pending, so the other commits meanwhile need a limit too. */
#define MAX_OTHERS_BYTES (256 << 20)

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static char limit_reason[MAX_MESSAGE_BYTES];

bool large_transactions_admit_part(struct exec *exec)
{
	struct client *client = ((struct gateway *)exec->data)->host;
	const struct split *split = &exec->split;
	int64_t page_bytes = exec->leader->db->config->vfs.page_size;

	/* The transactions before it may have used up the members' memory or disks. */
	bool has_just_waited = split->has_waited && split->sent_pages == 0;
	if (has_just_waited && split->transaction.n_pages * page_bytes > budget_transaction_bytes()) {
		client->account->refusal = REFUSED_FOR_TRANSACTION;
		return false;
	}
	if ((int64_t)split->other_pages * page_bytes > MAX_OTHERS_BYTES) {
		client->account->refusal = REFUSED_FOR_OTHER_COMMITS;
		return false;
	}
	return true;
}

void large_transactions_explain_limit(struct client *client, const char **message)
{
	pthread_mutex_lock(&mutex);
	/* Clients match the part before the colon, so never reword it. */
	snprintf(client->message, sizeof client->message,
		 "the transaction was rolled back because it is too large to replicate: %.400s", limit_reason);
	pthread_mutex_unlock(&mutex);
	*message = client->message;
}

void large_transactions_explain_wait(struct client *client, const char **message)
{
	const struct leader *own = client->gateway->leader;
	const struct leader *holder = own == NULL ? NULL : own->db->active_leader;

	if (holder == NULL || holder->exec == NULL || holder->exec->split.transaction.n_pages == 0) {
		return;
	}
	const struct split *split = &holder->exec->split;
	uint64_t page_bytes = holder->db->config->vfs.page_size;
	/* Clients match the part before the comma, so never reword it. */
	snprintf(client->message, sizeof client->message,
		 "database is locked while a large transaction is replicated, of which %d of %d MiB have been sent",
		 (int)(split->sent_pages * page_bytes >> 20), (int)(split->transaction.n_pages * page_bytes >> 20));
	*message = client->message;
}

/* Any thread may call this at any time. The reason says what limits the size of a transaction, and what to do. */
EXPORT void dbaccessor_explain_transaction_limit(const char *reason)
{
	pthread_mutex_lock(&mutex);
	snprintf(limit_reason, sizeof limit_reason, "%s", reason);
	pthread_mutex_unlock(&mutex);
}

/* Any thread may call the next two functions until the node is destroyed. */
EXPORT void dbaccessor_set_split_pages(dqlite_node *node, uint32_t pages)
{
	node->config.split_pages = pages;
}

EXPORT bool dbaccessor_has_read_parts(const dqlite_node *node)
{
	return node->config.has_read_parts;
}
