"""Jobs: functions that run on one controller at a time, each in a process of its own. docs/how-to/run-a-job.md.

This folder runs in the job's process, where only the standard library is ours to use: every other package there is the
job's, in the job's version. `controller.scheduler` is controllerd's side.
"""

from controller.jobs.decorator import Job, job
from controller.jobs.run import Run

__all__ = ["Job", "Run", "job"]
