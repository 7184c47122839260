/* Gives a signal handler that reports a crash a deadline, because a stalled log reader would block it forever. */

#include <signal.h>
#include <stddef.h>

#include "src/lib/assert.h"

static void (*reporters[NSIG])(int);

static void report(int number)
{
	dqlite_set_crash_deadline();
	reporters[number](number);
}

/* Does nothing unless the signal has an ordinary handler, such as that of Python's faulthandler. */
__attribute__((visibility("default"))) void dbaccessor_limit_crash_report(int number)
{
	struct sigaction action;

	if (sigaction(number, NULL, &action) != 0 || (action.sa_flags & SA_SIGINFO) || action.sa_handler == SIG_DFL ||
	    action.sa_handler == SIG_IGN || action.sa_handler == report) {
		return;
	}
	reporters[number] = action.sa_handler;
	action.sa_handler = report;
	sigaction(number, &action, NULL);
}
