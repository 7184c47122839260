"""Jobs: Python functions that run on one controller at a time, on a schedule or continuously.

An operator marks a function with `job`, and installs it as a wheel. docs/how-to/run-a-job.md shows how.

Each run has two processes of its own, and this package contains their code. The `supervisor` enforces the run's limits
and starts the `runner`, which calls the function. In controllerd, `controller.scheduler` decides when a job runs.
`messages` defines the protocol between the three.

These two processes may import only the standard library and our own code. Any other package on their path belongs to
the job, in the version that the job has chosen. Only `schedule`, `cron` and `testing` run elsewhere, and are exempt.
"""

from controller.jobs.decorator import Job, job
from controller.jobs.run import Run

__all__ = ["Job", "Run", "job"]
