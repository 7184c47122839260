/* An automatic extension of SQLite that runs only for the connections of nodes.
 *
 * A process with a node may also open a copy for local reads. That must not call Python, because cffi would discard the
 * exception of a signal handler. */

#include <sqlite3.h>
#include <string.h>

#include "confinement.h"

/* The name of each node's VFS begins with this. */
#define NODE_VFS "dqlite-"

typedef int (*extension)(sqlite3 *db, char **error, const void *api);

static extension node_extension;

static int on_open(sqlite3 *db, char **error, const void *api)
{
	sqlite3_vfs *vfs = NULL;
	sqlite3_file_control(db, NULL, SQLITE_FCNTL_VFS_POINTER, &vfs);
	if (vfs == NULL || strncmp(vfs->zName, NODE_VFS, strlen(NODE_VFS)) != 0) {
		return SQLITE_OK;
	}
	int code = confinement_define(db);
	return code == SQLITE_OK ? node_extension(db, error, api) : code;
}

/* Like sqlite3_auto_extension, but for one extension. Call it before the first node starts. */
__attribute__((visibility("default"))) int dbaccessor_node_extension(extension entry)
{
	node_extension = entry;
	return sqlite3_auto_extension((void (*)(void))on_open);
}
