/* SQLite's allocator, which limits the memory and the stack that the statements of clients take.
 *
 * All clients share one budget, because it is their sum that ends a process. Each allocation is charged to the client
 * whose statement runs on the thread. The databases' own pages belong to no client, and are never refused. The pages
 * that a transaction has changed have a limit of their own.
 *
 * SQLite survives the failure of any allocation, so a refusal is a safe way to end a statement anywhere.
 *
 * The stack is limited on every thread, even without a client, so that the limit also covers local reads and imports.
 * Most recursions allocate on their way down, and a patch makes the others call `budget_lacks_stack`. Those that cannot
 * fail, such as deleting a tree, have the rest of the thread's stack. */

#include "budget.h"

#include <malloc.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

/* A client below SMALL_BYTES may also use the reserve, so that ordinary statements go on beside one that takes all. */
#define SMALL_BYTES (8 << 20)
#define RESERVE_BYTES (32 << 20)
#define TIGHT_BYTES (32 << 20)
/* The C library keeps freed memory for the thread that has used it. Return it to the kernel whenever the clients'
 * memory has changed by so much: before a large statement needs the room, and after it has ended. */
#define TRIM_BYTES (32 << 20)
#define KEPT_HEAP_BYTES (2 << 20)
/* A thread's stack stays in memory too. Return it after a statement that went deeper than this. */
#define KEPT_STACK_BYTES (256 << 10)

/* This precedes each allocation. */
struct header {
	_Alignas(8) struct account *account;
	int64_t bytes;
};

static _Atomic int64_t base_limit_bytes;
static _Atomic int64_t largest_database_bytes;
static _Atomic int64_t transaction_limit_bytes;

/* The lock guards these sums, and the counters of all accounts. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int64_t total_charged_bytes;
static int64_t total_used_bytes;
static int64_t used_bytes_at_trim;

static _Thread_local struct {
	struct account *account;
	sqlite3 *db;
	const _Atomic bool *is_aborted;
} current;

static _Thread_local struct {
	uintptr_t top; /* It is 0 until `find_stack` has run. */
	size_t bytes;
	size_t limit_bytes;
	bool went_deep;
	bool was_refused;
} stack;

/* The allocations of a thread that has no client, while Python checks a file's schema on it. */
static _Thread_local struct {
	int64_t limit_bytes; /* 0 means no limit. */
	int64_t used_bytes;
} probe;

/* Limit what SQLite allocates on this thread from now on. Unlike `hard_heap_limit`, this cannot affect a node. */
__attribute__((visibility("default"))) void dbaccessor_limit_thread_memory(int64_t bytes)
{
	probe.limit_bytes = bytes;
	probe.used_bytes = 0;
}

void budget_set_limits(int64_t memory_bytes, int64_t transaction_bytes)
{
	base_limit_bytes = memory_bytes;
	transaction_limit_bytes = transaction_bytes;
}

void budget_cover_database(int64_t bytes)
{
	if (bytes > largest_database_bytes) {
		largest_database_bytes = bytes;
	}
}

void budget_start(void)
{
	largest_database_bytes = 0;
#ifdef __GLIBC__
	/* By itself, glibc raises both thresholds after a large allocation, and then keeps up to 64 MiB for each thread.
	 * Not even malloc_trim returns that. */
	mallopt(M_MMAP_THRESHOLD, KEPT_HEAP_BYTES);
	mallopt(M_TRIM_THRESHOLD, KEPT_HEAP_BYTES);
#endif
}

int64_t budget_bytes(void)
{
	return base_limit_bytes + largest_database_bytes;
}

int64_t budget_transaction_bytes(void)
{
	return transaction_limit_bytes;
}

static int64_t charged_bytes(int64_t used_bytes, int64_t written_bytes)
{
	return used_bytes > written_bytes ? used_bytes - written_bytes : 0;
}

/* Hold the lock. */
static void book(struct account *account, int64_t bytes, int64_t written_bytes)
{
	total_charged_bytes -= charged_bytes(account->used_bytes, account->written_bytes);
	account->used_bytes += bytes;
	account->written_bytes = written_bytes;
	total_charged_bytes += charged_bytes(account->used_bytes, account->written_bytes);
	total_used_bytes += bytes;
}

/* Hold the lock. */
static enum refusal judge(const struct account *account, int64_t bytes, int64_t written_bytes)
{
	int64_t own_bytes = charged_bytes(account->used_bytes + bytes, written_bytes);
	int64_t others_bytes = total_charged_bytes - charged_bytes(account->used_bytes, account->written_bytes);
	int64_t limit_bytes = budget_bytes();

	if (own_bytes + others_bytes <= limit_bytes + (own_bytes <= SMALL_BYTES ? RESERVE_BYTES : 0)) {
		return NOT_REFUSED;
	}
	return own_bytes > limit_bytes / 2 ? REFUSED_FOR_OWN_MEMORY : REFUSED_FOR_OTHERS_MEMORY;
}

static bool refuse(struct account *account, enum refusal refusal)
{
	/* Later refusals are only consequences of the first. */
	if (account->refusal == NOT_REFUSED) {
		account->refusal = refusal;
	}
	return false;
}

static bool take(struct account *account, int64_t bytes, int64_t written_bytes)
{
	pthread_mutex_lock(&lock);
	enum refusal refusal = bytes > 0 ? judge(account, bytes, written_bytes) : NOT_REFUSED;
	if (refusal == NOT_REFUSED) {
		book(account, bytes, written_bytes);
	}
	bool must_trim = llabs(total_used_bytes - used_bytes_at_trim) > TRIM_BYTES;
	if (must_trim) {
		used_bytes_at_trim = total_used_bytes;
	}
	pthread_mutex_unlock(&lock);
#ifdef __GLIBC__
	if (must_trim) {
		malloc_trim(0);
	}
#endif
	return refusal == NOT_REFUSED || refuse(account, refusal);
}

static void give_back(struct account *account, int64_t bytes, bool closes)
{
	pthread_mutex_lock(&lock);
	book(account, -bytes, account->written_bytes);
	account->is_closed |= closes;
	bool is_over = account->is_closed && account->used_bytes == 0;
	pthread_mutex_unlock(&lock);
	if (is_over) {
		free(account);
	}
}

static int64_t current_written_bytes(const struct account *account)
{
	int64_t bytes = current.db == NULL ? 0 : dbaccessor_written_bytes(current.db);

	/* Only VACUUM attaches a database. It builds the pages of its transaction there, in memory. */
	if (bytes > 0 && sqlite3_db_name(current.db, 2) != NULL) {
		pthread_mutex_lock(&lock);
		bytes = account->used_bytes;
		pthread_mutex_unlock(&lock);
	}
	return bytes;
}

struct account *budget_open_account(void)
{
	return calloc(1, sizeof(struct account));
}

void budget_close_account(struct account *account)
{
	give_back(account, 0, true);
}

bool budget_charge(struct account *account, int64_t bytes)
{
	return take(account, bytes, account->written_bytes);
}

__attribute__((noinline)) static void find_stack(void)
{
	pthread_attr_t attributes;
	void *bottom;
	struct rlimit limit;

	/* Without /proc, glibc cannot find the main thread's stack. */
	stack.top = (uintptr_t)__builtin_frame_address(0);
	if (pthread_getattr_np(pthread_self(), &attributes) == 0) {
		pthread_attr_getstack(&attributes, &bottom, &stack.bytes);
		pthread_attr_destroy(&attributes);
		stack.top = (uintptr_t)bottom + stack.bytes;
	}
	/* For the main thread, musl reports only the part that has been used. */
	if (syscall(SYS_gettid) == getpid() && getrlimit(RLIMIT_STACK, &limit) == 0) {
		stack.bytes = limit.rlim_cur < 4 * MAX_STACK_BYTES ? limit.rlim_cur : 4 * MAX_STACK_BYTES;
	}
	stack.limit_bytes = stack.bytes / 2 < MAX_STACK_BYTES ? stack.bytes / 2 : MAX_STACK_BYTES;
}

int budget_lacks_stack(sqlite3_int64 more_bytes)
{
	if (stack.top == 0) {
		find_stack();
	}
	size_t used_bytes = stack.top - (uintptr_t)__builtin_frame_address(0);
	if (used_bytes >= stack.bytes) {
		return false; /* This is a coroutine with a stack of its own, whose size is unknown. */
	}
	stack.went_deep |= used_bytes > KEPT_STACK_BYTES;
	if (used_bytes + (uint64_t)more_bytes <= stack.limit_bytes) {
		return false;
	}
	stack.was_refused = true;
	if (current.account != NULL) {
		refuse(current.account, REFUSED_FOR_STACK);
	}
	return true;
}

bool budget_take_stack_refusal(void)
{
	bool was_refused = stack.was_refused;
	stack.was_refused = false;
	return was_refused;
}

/* Charge an allocation to the statement that runs on this thread, if there is one. */
static bool admit(int64_t bytes)
{
	struct account *account = current.account;
	if (budget_lacks_stack(0)) {
		return false;
	}
	if (account == NULL) {
		bool fits = probe.limit_bytes == 0 || probe.used_bytes + bytes <= probe.limit_bytes;
		probe.used_bytes += fits ? bytes : 0;
		return fits;
	}
	/* SQLite rarely calls the progress handler while it compiles. */
	if (current.is_aborted != NULL && *current.is_aborted) {
		return refuse(account, REFUSED_AS_ABORTED);
	}
	int64_t written_bytes = current_written_bytes(account);
	if (written_bytes > transaction_limit_bytes) {
		return refuse(account, REFUSED_FOR_TRANSACTION);
	}
	return take(account, bytes, written_bytes);
}

/* Return what an allocation takes from the heap. A parse tree or a schema consists of allocations so small that our
 * header and malloc's add about half. */
static int64_t heap_bytes(int64_t bytes)
{
	return ((int64_t)(sizeof(struct header) + sizeof(size_t)) + bytes + 15) & ~15;
}

static void *reallocate(void *old, int bytes)
{
	struct header *header = old == NULL ? NULL : (struct header *)old - 1;
	struct header before = old == NULL ? (struct header){ 0 } : *header;
	struct account *account = current.account;
	/* An allocation passes to the account that resizes it. */
	bool keeps_account = before.account == account;
	int64_t added_bytes = heap_bytes(bytes) - (old != NULL && keeps_account ? heap_bytes(before.bytes) : 0);

	if (!admit(added_bytes)) {
		return NULL;
	}
	header = realloc(header, sizeof *header + (size_t)bytes);
	if (header == NULL) {
		if (account != NULL) {
			give_back(account, added_bytes, false);
		}
		return NULL;
	}
	if (!keeps_account && before.account != NULL) {
		give_back(before.account, heap_bytes(before.bytes), false);
	}
	*header = (struct header){ account, bytes };
	return header + 1;
}

static void *allocate(int bytes)
{
	return reallocate(NULL, bytes);
}

static void release(void *memory)
{
	struct header *header = (struct header *)memory - 1;

	probe.used_bytes -= heap_bytes(header->bytes);
	if (header->account != NULL) {
		give_back(header->account, heap_bytes(header->bytes), false);
	}
	free(header);
}

static int size_of(void *memory)
{
	return (int)((struct header *)memory - 1)->bytes;
}

static int round_up(int bytes)
{
	return (bytes + 7) & ~7;
}

static int start(void *data)
{
	(void)data;
	return SQLITE_OK;
}

static void stop(void *data)
{
	(void)data;
}

/* SQLite takes these settings only before its first use, which may be a local read. */
__attribute__((constructor)) static void configure_sqlite(void)
{
	static const sqlite3_mem_methods methods = {
		allocate, release, reallocate, size_of, round_up, start, stop, NULL
	};
	sqlite3_config(SQLITE_CONFIG_MALLOC, &methods);
	/* A sort would map its temporary files, past the budget. */
	sqlite3_config(SQLITE_CONFIG_MMAP_SIZE, (sqlite3_int64)0, (sqlite3_int64)0);
}

static void trim_stack(void)
{
	uintptr_t page_mask = -(uintptr_t)sysconf(_SC_PAGESIZE);
	uintptr_t bottom = (stack.top - stack.bytes + ~page_mask) & page_mask;
	uintptr_t end = ((uintptr_t)__builtin_frame_address(0) - KEPT_STACK_BYTES) & page_mask;
	if (end > bottom) {
		madvise((void *)bottom, end - bottom, MADV_DONTNEED);
	}
}

void budget_enter(struct account *account, sqlite3 *db, const _Atomic bool *is_aborted)
{
	account->refusal = NOT_REFUSED;
	current.account = account;
	current.db = db;
	current.is_aborted = is_aborted;
	stack.went_deep = false;
}

void budget_suspend(void)
{
	current.account = NULL;
}

void budget_leave(struct account *account)
{
	current.account = NULL;
	take(account, 0, current_written_bytes(account));
	if (stack.went_deep) {
		trim_stack();
	}
}

bool budget_is_tight(void)
{
	pthread_mutex_lock(&lock);
	bool is_tight = total_charged_bytes > TIGHT_BYTES;
	pthread_mutex_unlock(&lock);
	return is_tight;
}
