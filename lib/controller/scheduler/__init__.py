"""The part of controllerd that installs jobs, decides when and where each one runs, and records the results.

`controller.jobs` is the other side: the code in a job's own processes. Begin reading with `manager`.

| subject | modules |
|---|---|
| what the cluster stores about jobs | `store`, `records` and `runs`. Each controller caches it in a `mirror` |
| the operator's commands | `service` and `commands`. `installation` installs a package after its `trial` |
| restoring a job's database | `restoring` |
| running a job | `manager` starts a `worker`, whose `launcher` starts the processes, whose SQL the `broker` runs |
| what a run needs | its `run_setup`, its `settings`, its `patches`, and its files from `unpacking` in the `cache` |
| what the operator sees | `overview` and `health`, in the formats of `listing` |

A *slot* is a time at which a job is scheduled to run. A job's *holder* is the controller that holds its lease.
"""
