/* Gives a signal handler that reports a crash a deadline, because a stalled log reader would block it forever. */

#include <signal.h>
#include <stddef.h>
#include <string.h>
#include <unistd.h>

#include "src/lib/assert.h"

static void (*reporters[NSIG])(int);
static const char *last_messages[NSIG];

static void report(int number)
{
	dqlite_set_crash_deadline();
	reporters[number](number);
	if (last_messages[number] != NULL) {
		(void)!write(STDERR_FILENO, last_messages[number], strlen(last_messages[number]));
		_exit(1);
	}
}

/* Does nothing unless the signal has an ordinary handler, such as that of Python's faulthandler. If that handler only
 * reports, pass a message that is not empty: the process then prints it after the report, and exits with status 1. */
__attribute__((visibility("default"))) void dbaccessor_limit_crash_report(int number, const char *last_message)
{
	struct sigaction action;

	if (sigaction(number, NULL, &action) != 0 || (action.sa_flags & SA_SIGINFO) || action.sa_handler == SIG_DFL ||
	    action.sa_handler == SIG_IGN || action.sa_handler == report) {
		return;
	}
	reporters[number] = action.sa_handler;
	last_messages[number] = last_message[0] == '\0' ? NULL : strdup(last_message);
	action.sa_handler = report;
	sigaction(number, &action, NULL);
}
