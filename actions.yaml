get-cluster:
  description: |
    Show the cluster as this unit's controllerd sees it: its health, leader and members, and how many voters it can
    lose. For programs, the result `json` has the same document as `hactl status --format json`.
  params:
    json:
      type: boolean
      default: true
      description: Whether to add the result `json`.
  additionalProperties: false
switchover:
  description: |
    If this unit leads the database, hand the leadership to another unit. Do this before you work on this unit's
    machine. Writes stop for a moment. The action is refused while a member does not answer, and while the cluster needs
    this unit for its quorum. With `to`, you can run it on any unit.
  params:
    to:
      type: string
      default: ""
      description: The unit that is to lead, such as controller/2. It must be a voter.
  additionalProperties: false
pre-refresh-check:
  description: |
    Check whether you can refresh all units now and the cluster keeps serving. If not, the action fails, and lists all
    reasons. Otherwise it names the scheduled runs of jobs that a refresh would wait for. It changes nothing.
  additionalProperties: false
resume-refresh:
  description: |
    Let this unit restart with the new code. Use this when a refresh pauses before this unit, because the option
    `pause-after-unit-refresh` is set. The unit's status then says that it waits.
  additionalProperties: false
rotate-certificates:
  description: |
    Make a new certificate authority, which signs new certificates for all units. The old certificates work until all
    units have new ones. Run the action on the leader: controller/leader.
  additionalProperties: false
list-users:
  description: |
    List the users who can log in to the controllers, with their access. For programs, the result `json` has the same
    list.
  additionalProperties: false
add-user:
  description: |
    Add a user who can log in to the controllers. With a secret string, the user then sets a password
    (`hactl register`). The action writes this string to a file on this unit, as `get-client-config` does.
  params:
    user:
      type: string
      description: The new user's name.
    superuser:
      type: boolean
      default: false
      description: Whether the user may also change settings and read metrics.
  required: [user]
  additionalProperties: false
disable-user:
  description: |
    Do not let this user log in until you run `enable-user`. The user's open connections end within seconds.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
enable-user:
  description: |
    Let a disabled user log in again, with the same password.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
remove-user:
  description: |
    Remove a user for good. The user's open connections end within seconds.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
get-client-config:
  description: |
    Make a string with which a user sets a password: the user gives it to `hactl register`. It works once, within a day.
    The string is a secret, so the action writes it to a file on this unit that only root can read. The output names the
    file. Earlier strings of this user stop working.
  params:
    user:
      type: string
      default: admin
      description: The user who will set a password.
  additionalProperties: false
rebuild-cluster:
  description: |
    Make this unit's node the only member of the cluster. Use this when the quorum is lost for good and more than one
    unit is left. The other running units move their data to aside/ and join again. Writes that only an unreachable unit
    has stored are lost. So first run `get-cluster` on the units, and try to start the unreachable ones. The action is
    refused if any controller has a leader, if this unit's node was not a voter, or if another unit that answers has a
    newer log.
  params:
    force:
      type: boolean
      default: false
      description: |
        Confirms that the unreachable units are off and stay off. Without `force`, the action is refused if they could
        form a quorum of their own.
  additionalProperties: false
stop-service:
  description: |
    Stop this unit's controllerd for maintenance. It stays stopped, even after a hook or a reboot, until you run
    `start-service`. To stop several units, name them all. If half of the voters or more are stopped, nothing can be
    written. The action warns of that in its result `careful`.
    A job's scheduled run first gets up to ten minutes to finish.
  additionalProperties: false
start-service:
  description: |
    Start this unit's controllerd again after `stop-service`.
  additionalProperties: false
create-backup:
  description: |
    Save all databases of the running cluster in one checked file on this unit. If the charm has an S3 bucket
    (`s3-credentials`), copy the file there too, and verify the copy.
  additionalProperties: false
list-backups:
  description: |
    List the backups on this unit and in the S3 bucket, the newest first, and at most 300. For programs, the result
    `json` has the same list.
  additionalProperties: false
restore-backup:
  description: |
    Replace the data of the whole cluster by the data of a backup. Without `apply`, the action only says what it would
    do and what would be lost. Databases that the backup lacks are removed, and the result `removed` names them. Their
    applications then wait, their jobs are paused, and their models forget their machines. Run it on one unit. The other
    units join again by themselves. Each unit keeps its old data under aside/.
  params:
    file:
      type: string
      description: |
        The backup: its name in `list-backups`, or the path of a file on this unit. To copy a file there:
        juju scp FILE controller/0:/tmp/
    apply:
      type: string
      default: ""
      description: Apply the change. The value must be the name of this unit, so that only one unit does it.
    new-cluster:
      type: boolean
      default: false
      description: Restore the backup even if it was made by another cluster, for example by one that no longer exists.
  required: [file]
  additionalProperties: false
list-databases:
  description: |
    List the databases of applications, each with its owner, the request that it serves, its size and limit, and whether
    a relation uses it. For programs, the result `json` has the same list.
  additionalProperties: false
hand-over-database:
  description: |
    Give a database to a related application, for example after it was renamed, or after `restore-database`. The
    database that the application had stays, without an owner, and the result `previous` names it. The action is refused
    while another relation uses the database. Run it on the leader: controller/leader.
  params:
    database:
      type: string
      description: The database, as `list-databases` names it, or `new` for an empty one.
    application:
      type: string
      description: |
        The application, as Juju names it in this model. For the consumer of an offer, that name begins with `remote-`.
    request:
      type: string
      default: ""
      description: If the application asks for several databases, the name that it uses for this one.
  required: [database, application]
  additionalProperties: false
restore-database:
  description: |
    Copy one application's database from a backup into a new database, while all applications keep working. No existing
    database changes. Then give the new one to an application with `hand-over-database`. For a large database, give
    `juju run` the option `--wait 1h`.
  params:
    file:
      type: string
      description: |
        The backup: its name in `list-backups`, or the path of a file on this unit. To copy a file there:
        juju scp FILE controller/0:/tmp/
    database:
      type: string
      description: The database's name in the backup.
    confirm:
      type: string
      default: ""
      description: |
        The database's name again. It is needed only if the application had moved to another database, or if this one
        was incomplete, when the backup was made.
  required: [file, database]
  additionalProperties: false
drop-database:
  description: |
    Delete an application's database for good, and free its memory on all units. The action is refused while a relation
    uses the database. If it is interrupted, run it again. Run it on the leader: controller/leader.
  params:
    database:
      type: string
      description: The database, as `list-databases` names it.
    confirm:
      type: string
      default: ""
      description: The database's name again.
  required: [database]
  additionalProperties: false
recover-cluster:
  description: |
    Continue the cluster with the data of this unit, even if its node cannot start. Use this when the quorum is lost for
    good. Without `apply`, the action only says what it would do and what would be lost. The other units move their data
    to aside/ and join again by themselves. The action is refused while another unit has a leader or newer data.
  params:
    apply:
      type: string
      default: ""
      description: Apply the change. The value must be the name of this unit, so that only one unit does it.
    from:
      type: string
      default: ""
      description: |
        Use other data on this unit: the paths of one or more directories, separated by spaces. Examples are a folder
        under /var/lib/ha-controller/aside/, and a copy from another unit. The action takes the newest data. By default,
        it takes the unit's own.
    salvage:
      type: boolean
      default: false
      description: Use damaged data, and keep what can still be read.
    force:
      type: boolean
      default: false
      description: Recover even if another unit has a leader or newer data. That unit's newer data is then lost.
  additionalProperties: false
install-workers:
  description: |
    Install your jobs or manifolds on all units, also on those that you add later. Give `juju run` the option
    `--wait 10m`. Jobs restart no unit. Manifolds run as root, and the units restart one by one. If a manifold fails on
    the first unit, that unit goes back to the old packages, and the action fails with the reason.
  params:
    file:
      type: string
      description: |
        The path on this unit of a wheel, or of a tar or zip file of wheels. All wheels together may have 32 MiB. To copy
        a file there: juju scp FILE controller/0:/tmp/
  required: [file]
  additionalProperties: false
list-workers:
  description: |
    List the installed packages of workers, and say which units run them.
  additionalProperties: false
remove-workers:
  description: |
    Remove packages of workers from all units. For manifolds, the units restart one by one. The workers' tables stay.
  params:
    names:
      type: string
      description: The packages that `list-workers` names, separated by spaces.
  required: [names]
  additionalProperties: false
list-jobs:
  description: |
    List the jobs, each with its state, its unit, its last success and failure, and its next run.
  params:
    name:
      type: string
      default: ""
      description: List only this job.
  additionalProperties: false
list-job-runs:
  description: |
    List the runs and skipped slots of a job, the newest first. The result `output` has the end of the output of the
    newest listed run that has ended, and `json` has that of every run.
  params:
    name:
      type: string
      description: The job, as `list-jobs` names it.
    model:
      type: string
      default: ""
      description: For a job that runs for each model, the name of one model.
    outcome:
      type: string
      default: ""
      enum: ["", succeeded, failed, interrupted, skipped]
      description: List only runs with this outcome.
    limit:
      type: integer
      default: 20
      minimum: 1
      maximum: 500
      description: List at most this many runs.
  required: [name]
  additionalProperties: false
pause-job:
  description: |
    Stop a job, and start it no more until `resume-job`.
  params:
    name:
      type: string
      description: The job, as `list-jobs` names it.
    model:
      type: string
      default: ""
      description: For a job that runs for each model, the name of one model.
  required: [name]
  additionalProperties: false
resume-job:
  description: |
    Let a paused job run again.
  params:
    name:
      type: string
      description: The job, as `list-jobs` names it.
    model:
      type: string
      default: ""
      description: For a job that runs for each model, the name of one model.
  required: [name]
  additionalProperties: false
run-job:
  description: |
    Run a job now, or repeat one of its slots. A paused job runs once, and stays paused.
  params:
    name:
      type: string
      description: The job, as `list-jobs` names it.
    model:
      type: string
      default: ""
      description: For a job that runs for each model, the name of one model.
    slot:
      type: string
      default: ""
      description: |
        A past slot, as `list-job-runs` shows it, such as 2026-05-04T03:30:00Z. It needs the Z for UTC, or an offset.
        By default, the run has no slot.
    force:
      type: boolean
      default: false
      description: Run the slot even if it may have succeeded.
    wait:
      type: boolean
      default: false
      description: Wait for the run, and fail unless it succeeds. Juju runs no hook on this unit meanwhile.
    timeout:
      type: integer
      default: 600
      minimum: 1
      description: With `wait`, fail after this many seconds. The run is not cancelled.
  required: [name]
  additionalProperties: false
move-job:
  description: |
    Move a job to another unit. A scheduled run in progress finishes first.
  params:
    name:
      type: string
      description: The job, as `list-jobs` names it.
    model:
      type: string
      default: ""
      description: For a job that runs for each model, the name of one model.
    to:
      type: string
      default: ""
      description: The unit that is to run the job, such as controller/2. By default, any other unit.
  required: [name]
  additionalProperties: false
