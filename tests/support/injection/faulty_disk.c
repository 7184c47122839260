/* A preloaded library that fails or delays a process's disk calls. faulty_disk.py controls it, and describes the rule. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <linux/aio_abi.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name)                                        \
	({                                                \
		static __typeof__(name) *real;            \
		real ?: (real = dlsym(RTLD_NEXT, #name)); \
	})

enum { ONE_CALL, SAME_CALLS, ALL_CALLS };

static volatile struct {
	int32_t is_on, hits, skip, error, delay_ms, spread, is_tracing, aio_error;
	char pattern[128];
} *rule;
static const char *folder;
static int trace;

__attribute__((constructor)) static void begin(void)
{
	char path[PATH_MAX];
	if ((folder = getenv("FAULTY_DISK")) == NULL) {
		return;
	}
	snprintf(path, sizeof path, "%s.trace", folder);
	trace = REAL(open64)(path, O_WRONLY | O_APPEND | O_CLOEXEC);
	snprintf(path, sizeof path, "%s.rule", folder);
	int fd = REAL(open64)(path, O_RDWR);
	rule = mmap(NULL, sizeof *rule, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	close(fd);
}

/* Writes "KIND FILE" to `call`. Returns 0 if the file is not below the folder. `name` is relative to `fd`, or empty. */
static int describe(char call[PATH_MAX], const char *kind, int fd, const char *name)
{
	char path[PATH_MAX] = "", link[32];
	if (name[0] != '/') {
		snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
		if (readlink(link, path, sizeof path - 2) < 0) {
			return 0;
		}
		strcat(path, name[0] ? "/" : "");
	}
	strncat(path, name, sizeof path - strlen(path) - 1);
	size_t length = strlen(folder);
	if (strncmp(path, folder, length) != 0 || path[length] != '/') {
		return 0;
	}
	snprintf(call, PATH_MAX, "%s %s", kind, path + length + 1);
	return 1;
}

/* Delays the call if the rule says so. Returns the error with which the call must fail, or 0. */
static int fault(const char *kind, int fd, const char *name)
{
	char call[PATH_MAX];
	int before = errno, is_ours = rule && (rule->is_on || rule->is_tracing) && describe(call, kind, fd, name);
	errno = before;
	if (!is_ours) {
		return 0;
	}
	if (rule->is_tracing) {
		dprintf(trace, "%s\n", call);
	}
	int is_match = fnmatch((const char *)rule->pattern, call, 0) == 0;
	int is_hit = rule->hits ? rule->spread == ALL_CALLS || (rule->spread == SAME_CALLS && is_match)
				: is_match && __atomic_fetch_sub(&rule->skip, 1, __ATOMIC_SEQ_CST) <= 0;
	if (!rule->is_on || !is_hit) {
		return 0;
	}
	__atomic_add_fetch(&rule->hits, 1, __ATOMIC_SEQ_CST);
	for (int ms = 0; ms < rule->delay_ms && rule->is_on; ms += 10) {
		usleep(10000);
	}
	errno = rule->error ?: before;
	return rule->error;
}

#define WRAP(type, name, parameters, arguments, kind, fd, file)           \
	type name parameters                                              \
	{                                                                 \
		return fault(kind, fd, file) ? -1 : REAL(name) arguments; \
	}

WRAP(ssize_t, write, (int fd, const void *b, size_t n), (fd, b, n), "write", fd, "")
WRAP(ssize_t, writev, (int fd, const struct iovec *v, int n), (fd, v, n), "write", fd, "")
WRAP(ssize_t, pwrite64, (int fd, const void *b, size_t n, off64_t at), (fd, b, n, at), "write", fd, "")
WRAP(ssize_t, pwritev64, (int fd, const struct iovec *v, int n, off64_t at), (fd, v, n, at), "write", fd, "")
WRAP(ssize_t, pwritev64v2, (int fd, const struct iovec *v, int n, off64_t at, int f), (fd, v, n, at, f), "write", fd,
     "")
WRAP(int, fsync, (int fd), (fd), "sync", fd, "")
WRAP(int, fdatasync, (int fd), (fd), "sync", fd, "")
WRAP(int, ftruncate64, (int fd, off64_t size), (fd, size), "truncate", fd, "")
WRAP(int, rename, (const char *from, const char *to), (from, to), "rename", AT_FDCWD, from)
WRAP(int, unlink, (const char *name), (name), "unlink", AT_FDCWD, name)
WRAP(int, unlinkat, (int fd, const char *name, int flags), (fd, name, flags), "unlink", fd, name)
WRAP(int, rmdir, (const char *name), (name), "unlink", AT_FDCWD, name)
WRAP(int, mkdir, (const char *name, mode_t mode), (name, mode), "create", AT_FDCWD, name)
WRAP(int, mkstemp64, (char *name), (name), "create", AT_FDCWD, name)
WRAP(int, mkostemp, (char *name, int flags), (name, flags), "create", AT_FDCWD, name)

int posix_fallocate64(int fd, off64_t at, off64_t size)
{
	return fault("allocate", fd, "") ?: REAL(posix_fallocate64)(fd, at, size);
}

int open64(const char *name, int flags, ...)
{
	va_list more;
	va_start(more, flags);
	mode_t mode = va_arg(more, mode_t);
	va_end(more);
	int creates = (flags & O_TMPFILE) == O_TMPFILE || ((flags & O_CREAT) && access(name, F_OK) != 0);
	return creates && fault("create", AT_FDCWD, name) ? -1 : REAL(open64)(name, flags, mode);
}

/* libdqlite writes its log through the kernel's AIO. Such a write can fail at its submission, or at its completion. */
long syscall(long number, ...)
{
	long a[6];
	va_list more;
	va_start(more, number);
	for (int i = 0; i < 6; i++) {
		a[i] = va_arg(more, long);
	}
	va_end(more);
	if (rule && number == SYS_io_setup && rule->aio_error) {
		errno = rule->aio_error;
		return -1;
	}
	if (rule && number == SYS_io_submit) {
		struct iocb *request = *(struct iocb **)a[2];
		if (rule->is_on && rule->delay_ms && (request->aio_flags & IOCB_FLAG_RESFD)) {
			errno = EAGAIN; /* libdqlite then waits in a thread, and its loop goes on. */
			return -1;
		}
		if (fault("submit", (int)request->aio_fildes, "")) {
			return -1;
		}
	}
	long result = REAL(syscall)(number, a[0], a[1], a[2], a[3], a[4], a[5]);
	if (rule && number == SYS_io_getevents && result > 0 && !rule->delay_ms) {
		struct io_event *event = (struct io_event *)a[3];
		int error = fault("complete", (int)((struct iocb *)event->obj)->aio_fildes, "");
		event->res = error ? -error : event->res;
	}
	return result;
}
