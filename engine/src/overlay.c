/* A VFS on which a connection can write to the replica without changing it.
 *
 * The connection sees an ordinary database with a rollback journal, and keeps the pages that it changes in its cache.
 * It never opens the replica's files. Its pages come from a second, read-only connection, whose read transaction lasts
 * as long as the first one's lock. So a commit fails, and so does a transaction that outgrows the cache.
 *
 * The leader also uses an overlay, to check the pages of a client's transaction before it commits. */

#include <pthread.h>
#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* Fields of the database's header: https://sqlite.org/fileformat2.html#the_database_header */
#define WRITE_VERSION 18
#define READ_VERSION 19
#define CHANGE_COUNTER 24
#define VERSION_VALID_FOR 92
#define ROLLBACK_JOURNAL 1

/* The applier blocks readers only for a moment, while it empties the write-ahead log. */
#define BUSY_MS 100

#define VFS_NAME "dbaccessor-overlay"

/* engine/sqlite_appendix.c */
sqlite3_int64 dbaccessor_database_bytes(sqlite3 *db);
int dbaccessor_read_database(sqlite3 *db, void *buffer, int size, sqlite3_int64 offset);

struct overlay {
	sqlite3_file base;
	sqlite3 *source;
	/* While it is unfinished, the source has a read transaction. It is NULL if the source is borrowed. */
	sqlite3_stmt *snapshot;
	uint32_t data_version;
};

static sqlite3_vfs *real_vfs;
/* The source of the overlay that this thread opens next. It already has a transaction. */
static _Thread_local sqlite3 *borrowed_source;

static bool has_transaction(const struct overlay *overlay)
{
	return overlay->snapshot == NULL || sqlite3_stmt_busy(overlay->snapshot);
}

static int close_file(sqlite3_file *file)
{
	struct overlay *overlay = (struct overlay *)file;
	sqlite3_finalize(overlay->snapshot);
	return overlay->source == borrowed_source ? SQLITE_OK : sqlite3_close(overlay->source);
}

/* SQLite keeps its cache from one transaction to the next unless the change counter differs. A database with a
 * write-ahead log does not update that counter, so the source's data version takes its place. */
static void adapt_header(const struct overlay *overlay, unsigned char *buffer, int size, sqlite3_int64 offset)
{
	for (sqlite3_int64 at = offset; at < offset + size && at < VERSION_VALID_FOR + 4; at++) {
		if (at == WRITE_VERSION || at == READ_VERSION) {
			buffer[at - offset] = ROLLBACK_JOURNAL;
		} else if ((at >= CHANGE_COUNTER && at < CHANGE_COUNTER + 4) || at >= VERSION_VALID_FOR) {
			buffer[at - offset] = (unsigned char)(overlay->data_version >> at % 4 * 8);
		}
	}
}

static int get_size(sqlite3_file *file, sqlite3_int64 *size)
{
	struct overlay *overlay = (struct overlay *)file;
	*size = has_transaction(overlay) ? dbaccessor_database_bytes(overlay->source) : 0;
	return SQLITE_OK;
}

static int read_file(sqlite3_file *file, void *buffer, int size, sqlite3_int64 offset)
{
	struct overlay *overlay = (struct overlay *)file;
	sqlite3_int64 file_size;

	get_size(file, &file_size);
	if (offset >= file_size) {
		memset(buffer, 0, (size_t)size);
		return SQLITE_IOERR_SHORT_READ;
	}
	int code = dbaccessor_read_database(overlay->source, buffer, size, offset);
	adapt_header(overlay, buffer, size, offset);
	return code;
}

static int lock(sqlite3_file *file, int level)
{
	struct overlay *overlay = (struct overlay *)file;

	if (level > SQLITE_LOCK_RESERVED) { /* SQLite asks for this before its first write to the file. */
		return SQLITE_FULL;
	}
	if (!has_transaction(overlay)) {
		if (sqlite3_step(overlay->snapshot) != SQLITE_ROW) {
			sqlite3_reset(overlay->snapshot);
			return SQLITE_IOERR_RDLOCK;
		}
		overlay->data_version = (uint32_t)sqlite3_column_int64(overlay->snapshot, 0);
	}
	return SQLITE_OK;
}

static int unlock(sqlite3_file *file, int level)
{
	if (level == SQLITE_LOCK_NONE) {
		sqlite3_reset(((struct overlay *)file)->snapshot);
	}
	return SQLITE_OK;
}

static int refuse_write(sqlite3_file *file, const void *buffer, int size, sqlite3_int64 offset)
{
	(void)file, (void)buffer, (void)size, (void)offset;
	return SQLITE_IOERR_WRITE;
}

static int refuse_truncation(sqlite3_file *file, sqlite3_int64 size)
{
	(void)file, (void)size;
	return SQLITE_IOERR_TRUNCATE;
}

static int skip_sync(sqlite3_file *file, int flags)
{
	(void)file, (void)flags;
	return SQLITE_OK;
}

static int find_no_writer(sqlite3_file *file, int *has_writer)
{
	(void)file;
	*has_writer = 0;
	return SQLITE_OK;
}

static int ignore_control(sqlite3_file *file, int operation, void *argument)
{
	(void)file, (void)operation, (void)argument;
	return SQLITE_NOTFOUND;
}

static int get_sector_size(sqlite3_file *file)
{
	(void)file;
	return 512;
}

static int get_characteristics(sqlite3_file *file)
{
	(void)file;
	return SQLITE_IOCAP_POWERSAFE_OVERWRITE;
}

static const sqlite3_io_methods METHODS = {
	.iVersion = 1,
	.xClose = close_file,
	.xRead = read_file,
	.xWrite = refuse_write,
	.xTruncate = refuse_truncation,
	.xSync = skip_sync,
	.xFileSize = get_size,
	.xLock = lock,
	.xUnlock = unlock,
	.xCheckReservedLock = find_no_writer,
	.xFileControl = ignore_control,
	.xSectorSize = get_sector_size,
	.xDeviceCharacteristics = get_characteristics,
};

static int open_source(struct overlay *overlay, const char *name)
{
	int code = sqlite3_open_v2(name, &overlay->source, SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX, real_vfs->zName);
	if (code == SQLITE_OK) {
		sqlite3_busy_timeout(overlay->source, BUSY_MS);
		code = sqlite3_prepare_v2(overlay->source, "PRAGMA data_version", -1, &overlay->snapshot, NULL);
	}
	return code;
}

static int open_file(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *granted_flags)
{
	(void)vfs;
	struct overlay *overlay = (struct overlay *)file;

	if (name == NULL) { /* A temporary file, as for a large sort. */
		return real_vfs->xOpen(real_vfs, name, file, flags, granted_flags);
	}
	*overlay = (struct overlay){ 0 };
	if ((flags & SQLITE_OPEN_MAIN_DB) == 0) { /* The journal must stay in memory. */
		return SQLITE_CANTOPEN;
	}
	overlay->source = borrowed_source;
	int code = borrowed_source == NULL ? open_source(overlay, name) : SQLITE_OK;
	if (code != SQLITE_OK) {
		close_file(file);
		return code;
	}
	overlay->base.pMethods = &METHODS;
	if (granted_flags != NULL) {
		*granted_flags = flags;
	}
	return SQLITE_OK;
}

/* This hides the replica's write-ahead log. */
static int find_no_file(sqlite3_vfs *vfs, const char *name, int flags, int *exists)
{
	(void)vfs, (void)name, (void)flags;
	*exists = 0;
	return SQLITE_OK;
}

static int refuse_deletion(sqlite3_vfs *vfs, const char *name, int syncs_directory)
{
	(void)vfs, (void)name, (void)syncs_directory;
	return SQLITE_IOERR_DELETE;
}

static void register_vfs(void)
{
	static sqlite3_vfs vfs;

	real_vfs = sqlite3_vfs_find("unix");
	if (real_vfs == NULL) { /* SQLite lacks the memory to start. Opening an overlay then fails. */
		return;
	}
	vfs = *real_vfs;
	vfs.zName = VFS_NAME;
	vfs.szOsFile += (int)sizeof(struct overlay);
	vfs.xOpen = open_file;
	vfs.xAccess = find_no_file;
	vfs.xDelete = refuse_deletion;
	sqlite3_vfs_register(&vfs, 0);
}

/* Raise this name's number with any change to `struct transaction` in local_transaction.c. A program of another version
 * then misses the function, and leaves its transactions to the leader. */
__attribute__((visibility("default"))) void dbaccessor_register_overlay_v2(void)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;
	pthread_once(&once, register_vfs);
}

/* Call `check` with a VFS on which it can open what the transaction of `source` sees, and return its result. */
int overlay_check(sqlite3 *source, int (*check)(const char *name, const char *vfs))
{
	dbaccessor_register_overlay_v2();
	borrowed_source = source;
	int code = check("/transaction", VFS_NAME);
	borrowed_source = NULL;
	return code;
}
