/* A preloaded library that fails the engine's calls to malloc and calloc while the file $FAILING_MALLOC starts with 1. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

void *__libc_malloc(size_t size);
void *__libc_calloc(size_t count, size_t size);

static const volatile char *flag = "0";

__attribute__((constructor)) static void map_flag(void)
{
	int file = open(getenv("FAILING_MALLOC"), O_RDONLY);
	flag = mmap(NULL, 1, PROT_READ, MAP_SHARED, file, 0);
	close(file);
}

static bool fails(void *caller)
{
	Dl_info origin;

	if (*flag != '1' || !dladdr(caller, &origin) || strstr(origin.dli_fname, "libdqlite") == NULL) {
		return false;
	}
	errno = ENOMEM;
	return true;
}

void *malloc(size_t size)
{
	return fails(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

void *calloc(size_t count, size_t size)
{
	return fails(__builtin_return_address(0)) ? NULL : __libc_calloc(count, size);
}
