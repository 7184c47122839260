"""controllerd's side of jobs. Begin with `controller.scheduler.manager`. `controller.jobs` is the job's side."""
