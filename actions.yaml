get-cluster:
  description: |
    Show the cluster's health, leader and members, and how many voters it can lose, as seen by this unit's controllerd.
    The `json` result contains the same document as `hactl status --format json`.
  params:
    json:
      type: boolean
      default: true
      description: Include the `json` result.
  additionalProperties: false
switchover:
  description: |
    Transfer the database leadership from this unit to another one, for example before maintenance on this unit's
    machine. Writes pause briefly. The action is refused if a member is not responding, or if the cluster needs this
    unit for its quorum. With `to`, you can run it on any unit.
  params:
    to:
      type: string
      default: ""
      description: The unit to make the leader, such as controller/2. It must be a voter.
  additionalProperties: false
pre-refresh-check:
  description: |
    Check whether all units can be refreshed now while the cluster keeps serving. If not, the action fails and lists the
    reasons. Otherwise it lists any scheduled job runs that the refresh would wait for. It makes no changes.
  additionalProperties: false
resume-refresh:
  description: |
    Allow this unit to restart with the new code. Use this when `pause-after-unit-refresh` is set and the unit's status
    shows that the refresh is paused.
  additionalProperties: false
resume-copy:
  description: |
    Start the jobs, manifolds and provisioner after restoring or recovering another cluster's data. They use the
    settings, secrets and provider that are in that data, unless you change those first.
  additionalProperties: false
accept-data-loss:
  description: |
    Continue with the empty cluster that was started after every unit with the data was removed. This clears the
    `data lost` status and its alert, and changes no data. Run this action on the leader unit (controller/leader).
  additionalProperties: false
rotate-certificates:
  description: |
    Create a new certificate authority and issue new certificates to all units. The old certificates remain valid until
    every unit has a new one. Run this action on the leader unit (controller/leader).
  additionalProperties: false
list-users:
  description: |
    List the users who can log in to the controllers, and their access levels. The `json` result contains the same list.
  additionalProperties: false
add-user:
  description: |
    Add a user who can log in to the controllers. The user sets a password by passing a secret registration string to
    `hactl register`. Like `get-client-config`, this action writes the string to a file on this unit.
  params:
    user:
      type: string
      description: The new user's name.
    superuser:
      type: boolean
      default: false
      description: Also allow the user to change settings and read metrics.
  required: [user]
  additionalProperties: false
disable-user:
  description: |
    Prevent a user from logging in until you run `enable-user`. The user's open connections are closed within seconds.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
enable-user:
  description: |
    Allow a disabled user to log in again with the same password.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
remove-user:
  description: |
    Remove a user permanently. The user's open connections are closed within seconds.
  params:
    user:
      type: string
      description: The user's name.
  required: [user]
  additionalProperties: false
get-client-config:
  description: |
    Generate a registration string, which a user passes to `hactl register` to set a password. The string can be used
    once, expires after a day, and invalidates the user's earlier strings. Because it is secret, the action writes it to
    a root-only file on this unit and returns the file's path.
  params:
    user:
      type: string
      default: admin
      description: The user to generate the string for.
  additionalProperties: false
rebuild-cluster:
  description: |
    Make this unit's node the only member of the cluster. Use this when quorum is permanently lost and more than one
    unit remains. The other running units move their data to aside/ and rejoin. Writes that were stored only on
    unreachable units are lost, so first run `get-cluster` on each unit and try to start the unreachable ones. The
    action is refused if any controller has a leader, if this unit's node was not a voter, or if another reachable unit
    has a newer log.
  params:
    force:
      type: boolean
      default: false
      description: |
        Confirm that the unreachable units are down and will stay down. Without `force`, the action is refused if they
        could form a quorum of their own.
  additionalProperties: false
stop-service:
  description: |
    Stop this unit's controllerd for maintenance. It stays stopped across hooks and reboots until you run
    `start-service`. Scheduled job runs in progress get up to ten minutes to finish first. To stop several units, name
    them all in one command. If half or more of the voters are stopped, the cluster rejects writes; the `careful` result
    warns about this, but only counts the voters that had already stopped.
  additionalProperties: false
start-service:
  description: |
    Start this unit's controllerd again after `stop-service`.
  additionalProperties: false
create-backup:
  description: |
    Back up all databases of the running cluster to a single verified file on this unit. If the charm has an S3 bucket
    (`s3-credentials`), also upload the file and verify the copy.
  additionalProperties: false
list-backups:
  description: |
    List up to 300 backups, newest first, with the units that have each one and whether it is in the S3 bucket. The `json`
    result contains the same list.
  additionalProperties: false
restore-backup:
  description: |
    Replace all of the cluster's data with a backup. Without `apply`, the action only reports what it would do and what
    would be lost. Databases that are not in the backup are removed, and listed in the `removed` result. Access that was
    revoked since the backup stays revoked, and the `logins` result lists the users who can log in. Run this action on one
    unit; the others rejoin automatically. Each unit keeps its old data under aside/.
  params:
    file:
      type: string
      description: |
        The backup, either a name from `list-backups` or the path of a file on this unit. To copy a file to the unit:
        juju scp FILE controller/0:/tmp/
    apply:
      type: string
      default: ""
      description: |
        Set this to the unit's name to apply the change. Requiring the name ensures that only one unit applies it.
    new-cluster:
      type: boolean
      default: false
      description: |
        Restore the backup even if it came from another cluster, such as one that no longer exists. Jobs, manifolds and
        the provisioner are then paused until you run `resume-copy`.
    partial:
      type: boolean
      default: false
      description: |
        Restore the backup even if it lacks some databases, because it is partial or older than they are. Their
        applications then wait, their jobs are paused, and their models forget their machines.
  required: [file]
  additionalProperties: false
list-databases:
  description: |
    List the application databases. Each entry shows the owner, the request it serves, its size and limit, and whether a
    relation is using it. The `json` result contains the same list.
  additionalProperties: false
hand-over-database:
  description: |
    Assign a database to a related application, for example after renaming the application or running
    `restore-database`. The application's previous database is kept without an owner, and is shown in the `previous`
    result. The action is refused if another relation is using the database. Run it on the leader unit
    (controller/leader).
  params:
    database:
      type: string
      description: The database name, as shown by `list-databases`, or `new` for an empty database.
    application:
      type: string
      description: |
        The application's name in this Juju model. For the consumer of an offer, the name begins with `remote-`.
    request:
      type: string
      default: ""
      description: If the application requests several databases, the name it uses for this one.
  required: [database, application]
  additionalProperties: false
restore-database:
  description: |
    Restore one database from a backup or from the data history, while all others keep serving. An application's database
    is restored into a new one, which you then assign with `hand-over-database`. A job's database is replaced: the action
    pauses the job and saves the old content on this unit, and you then run `resume-job`. For a large database, pass
    `--wait 1h` to `juju run`.
  params:
    at:
      type: string
      default: ""
      description: |
        Instead of `file`: copy the database as it was at this time, from this unit's data history. Include the time
        zone, as in 2027-01-08T14:30:05+01:00, or copy a point such as TIME#4711 from `hactl timeline`. If this unit
        lacks the time, the error names a unit to try.
    file:
      type: string
      default: ""
      description: |
        The backup, either a name from `list-backups` or the path of a file on this unit. To copy a file to the unit:
        juju scp FILE controller/0:/tmp/
    database:
      type: string
      description: The database's name in the backup, or at that time, such as app-shop or job-census.
    confirm:
      type: string
      default: ""
      description: |
        The database name, repeated as confirmation. Required for a job's database. For an application's, it is required
        only if, at the time of the backup, the application had moved to another database or this one was incomplete.
  required: [database]
  additionalProperties: false
drop-database:
  description: |
    Permanently delete an application's database and free its memory on all units. The action is refused if a relation
    is using the database. If it is interrupted, run it again. Run it on the leader unit (controller/leader). If an
    existing and a missing database have the same name, the action can only forget the missing one.
  params:
    database:
      type: string
      description: The database name, as shown by `list-databases`.
    confirm:
      type: string
      default: ""
      description: The database name, repeated as confirmation, or `missing:NAME` to forget such a missing database.
  required: [database]
  additionalProperties: false
recover-cluster:
  description: |
    Recover the cluster from this unit's data, even if its node cannot start. Use this when quorum is permanently lost.
    Without `apply`, the action only reports what it would do and what would be lost. The other units move their data to
    aside/ and rejoin automatically. The action is refused if another unit has a leader or newer data.
  params:
    apply:
      type: string
      default: ""
      description: |
        Set this to the unit's name to apply the change. Requiring the name ensures that only one unit applies it.
    from:
      type: string
      default: ""
      description: |
        A space-separated list of directories on this unit to recover from, such as a directory under
        /var/lib/ha-controller/aside/ or a copy from another unit. The one with the newest data is used. Defaults to the
        unit's own data.
    salvage:
      type: boolean
      default: false
      description: Accept damaged data and keep whatever is still readable.
    force:
      type: boolean
      default: false
      description: |
        Recover even if another unit has a leader or newer data, which is then lost. This is also required for data from
        another cluster, and for data that a later epoch has replaced, which must be the only directory in `from`.
  additionalProperties: false
install-workers:
  description: |
    Install your jobs or manifolds on all units, including units added later. Pass `--wait 10m` to `juju run`.
    Installing jobs does not restart any unit. Manifolds run as root, and installing them restarts the units one at a
    time. If a manifold fails on the first unit, that unit rolls back to the previous packages and the action fails with
    the reason.
  params:
    file:
      type: string
      description: |
        The path on this unit of a wheel, or of a tar or zip archive of wheels. The wheels may total at most 32 MiB. To
        copy a file to the unit: juju scp FILE controller/0:/tmp/
  required: [file]
  additionalProperties: false
list-workers:
  description: |
    List the installed worker packages and the units that run them.
  additionalProperties: false
remove-workers:
  description: |
    Remove worker packages from all units. Removing manifolds restarts the units one at a time. The workers' tables are
    kept.
  params:
    names:
      type: string
      description: A space-separated list of package names, as shown by `list-workers`.
  required: [names]
  additionalProperties: false
list-jobs:
  description: |
    List the jobs, with each job's state, unit, last success, last failure and next run.
  params:
    name:
      type: string
      default: ""
      description: List only this job.
  additionalProperties: false
list-job-runs:
  description: |
    List a job's runs and skipped slots, newest first. The `output` result contains the last part of the output from the
    newest finished run in the list, and `json` contains it for every run.
  params:
    name:
      type: string
      description: The job name, as shown by `list-jobs`.
    model:
      type: string
      default: ""
      description: The model name, for a job that runs once per model.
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
    Stop a job and keep it from running until you run `resume-job`.
  params:
    name:
      type: string
      description: The job name, as shown by `list-jobs`.
    model:
      type: string
      default: ""
      description: The model name, for a job that runs once per model.
  required: [name]
  additionalProperties: false
resume-job:
  description: |
    Resume a paused job.
  params:
    name:
      type: string
      description: The job name, as shown by `list-jobs`.
    model:
      type: string
      default: ""
      description: The model name, for a job that runs once per model.
  required: [name]
  additionalProperties: false
run-job:
  description: |
    Run a job now, or rerun one of its slots. A paused job runs once and stays paused.
  params:
    name:
      type: string
      description: The job name, as shown by `list-jobs`.
    model:
      type: string
      default: ""
      description: The model name, for a job that runs once per model.
    slot:
      type: string
      default: ""
      description: |
        A past slot, as shown by `list-job-runs`, such as 2026-05-04T03:30:00Z. It must end in Z (UTC) or an offset. By
        default, the run is not tied to a slot.
    force:
      type: boolean
      default: false
      description: Run the slot even if it may already have succeeded.
    wait:
      type: boolean
      default: false
      description: |
        Wait for the run to finish, and fail unless it succeeds. Juju runs no hooks on this unit in the meantime.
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
      description: The job name, as shown by `list-jobs`.
    model:
      type: string
      default: ""
      description: The model name, for a job that runs once per model.
    to:
      type: string
      default: ""
      description: The unit to move the job to, such as controller/2. Defaults to any other unit.
  required: [name]
  additionalProperties: false
