"""controllerd's side of jobs. Begin with `controller.jobworkers.manager`. `controller.jobs` is the job's side."""
