#pragma once

#include <sqlite3.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A thread with a small stack may use half of it. */
#define MAX_STACK_BYTES (2 << 20)
#define STACK_REMEDY                                                                                                 \
	"nest its views, common table expressions, subqueries, generated columns or triggers less deeply, or split " \
	"a long VALUES clause"

/* Why the statement of an account has to fail. */
enum refusal {
	NOT_REFUSED,
	REFUSED_AS_ABORTED,
	REFUSED_AS_READ_ONLY,
	REFUSED_AFTER_ROLLBACK,
	REFUSED_DURING_REPLACEMENT,
	REFUSED_FOR_NUL,
	REFUSED_FOR_PAGES,
	REFUSED_FOR_STACK,
	REFUSED_FOR_TRANSACTION,
	REFUSED_FOR_OTHER_COMMITS,
	REFUSED_FOR_OWN_MEMORY,
	REFUSED_FOR_OTHERS_MEMORY,
};

/* The memory of one client. */
struct account {
	enum refusal refusal;
	/* The other fields belong to budget.c. */
	int64_t used_bytes;
	int64_t written_bytes;
	bool is_closed;
};

/* Call this before a node starts. It forgets the databases' sizes, which a restore may have lowered. */
void budget_start(void);
void budget_set_limits(int64_t memory_bytes, int64_t transaction_bytes);
/* Raise the budget, so that a statement can read any value of a database of this size. */
void budget_cover_database(int64_t bytes);
int64_t budget_bytes(void);
int64_t budget_transaction_bytes(void);

/* Return NULL without memory. */
struct account *budget_open_account(void);
/* The account is freed with the last of its allocations. */
void budget_close_account(struct account *account);

/* Count memory that does not come from SQLite's allocator. Return false if the budget has no room for it. */
bool budget_charge(struct account *account, int64_t bytes);

/* Charge SQLite's allocations on this thread to the account, until budget_leave. Refuse them all once
 * `*is_aborted` is true. Both pointers are NULL while the connection is being opened. */
void budget_enter(struct account *account, sqlite3 *db, const _Atomic bool *is_aborted);
/* Charge and refuse nothing more, until budget_leave. */
void budget_suspend(void);
void budget_leave(struct account *account);

/* Return whether this thread must not use so many more bytes of its stack. Its statement then has to fail. */
int budget_lacks_stack(sqlite3_int64 more_bytes);
/* Return whether `budget_lacks_stack` has been true on this thread since the previous call. */
bool budget_take_stack_refusal(void);

/* Return whether the clients hold so much that an idle connection should empty its page cache. */
bool budget_is_tight(void);

/* Return the size of the connection's page cache during a write transaction. It is in sqlite_appendix.c. */
sqlite3_int64 dbaccessor_written_bytes(sqlite3 *db);
