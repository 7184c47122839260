"""Every problem that a status can report: its seriousness, its level in Juju, its text and its remedy.

To add a problem, add an entry here, and call it where the problem is detected: `Code.DISK_FULL(directory=path)`. Its
name is its code in the status document (`disk-full`), so keep the name. Any text written here can be reworded. Then
hand the Problem to one of these, depending on what it should affect:

- `problem_list._find`: only the status commands and the JSON document.
- `waits.Problems.waits`: the member's waits, which `juju status` also shows.
- `status_document._assess_health`: the cluster's health, and therefore the exit code of the status commands.
- `HookStatus.add` in the charm: the unit's status.

Without a quorum, the problem that explains it is "blocked" if it has a remedy, and otherwise "waiting", whatever its
level is here (`Problem.as_outage`). So adding or removing a remedy can change a level.

In a text or a remedy:

- `{name}` is a parameter, or one of the mode's `phrases`. `{detail}` is another component's description of the cause.
- `{s}`, `{is}`, `{has}`, `{it}` and `{entries}` agree with the parameter `count`. `{them}` refers to `{names}`.
- `[name?text]` appears only if that parameter is true. `[name?text|other]` has an alternative for when it is not.
- On one line, a semicolon precedes the remedy, unless the text ends with a colon.

Use no value that changes often, because controllerd triggers a charm hook whenever its status line changes.
"""

# ruff: noqa: ISC004

from __future__ import annotations

from typing import Final

from dbaccessor.problems.problem import Definition, Seriousness

LOST_DATA, OUTAGE, MEMBER_SUMMARY, LOCAL, FAULT, CAPACITY, WORKLOAD, PRECAUTION, CLUSTER_SUMMARY, NOTE = Seriousness
BLOCKED: Final = "blocked"
MAINTENANCE: Final = "maintenance"
WAITING: Final = "waiting"
ACTIVE: Final = "active"

_NOT_HA: Final = "not HA: may lose 0"
POINTER: Final = "see --format=yaml"  # In that format, `juju status` shows the whole message.
COPY: Final = "the data directory is a copy or is incomplete, and may lack the newest writes"
_DATA_LOST = "data lost: new, empty cluster since {date}"
_RESTORE_OR_ACCEPT = "restore a backup, or juju run {app}/leader accept-data-loss"
_CHOOSE_DATA = "choose which data to keep with {recover}"
_KEEP_OTHERS = "to keep the others' data, stop this member, move its state directory away, and start it again"
_CORRECT_LIST = (
    "correct the member list; if it is already correct, stop the member whose data you do not want,"
    " move its state directory away, and start it again"
)
_REPAIR_DISK = "repair the disk, and this member will resume"
_USE_LISTEN = "correct the name, or set `listen` to 0.0.0.0; the member retries automatically"
_ONE_PROCESS = "run only one process for each member: stop the unwanted process"
_BIND_MANAGEMENT = (
    "run `juju bind {app} management=<space>` or give this unit an address in the space;"
    " until then, agents get all of its addresses"
)
_HAND_OVER = "juju run {app}/leader hand-over-database application={application} request={request}"
_LAST_COPY = "may hold the last copy of the data:"


# fmt: off
class Code(Definition):
    """The catalogue, from which `tox -e format` generates docs/reference/statuses.md. Each comment is a heading."""

    # Summaries
    MEMBER = (MEMBER_SUMMARY, ACTIVE, "{role}, {responding}/{total} nodes")
    CLUSTER = (CLUSTER_SUMMARY, ACTIVE, "{roles}[margin?; may lose {margin}]")
    STATE = (LOCAL, WAITING, "{detail}")

    # Fault tolerance
    NO_MARGIN = (NOTE, ACTIVE, "not HA")
    NOT_HA = (NOTE, ACTIVE, _NOT_HA)
    TOO_FEW_MEMBERS = (NOTE, ACTIVE, _NOT_HA, "{grow}")
    GROWING = (NOTE, ACTIVE, _NOT_HA, "waiting for the new units to join")
    CRITICAL_ZONE = (NOTE, ACTIVE, "losing zone {zones} stops writes:", "{spread}")
    MEMBERS_JOINING = (NOTE, ACTIVE, "waiting for {names} to join")
    ROLES_CHANGING = (NOTE, ACTIVE, "roles are still changing: {detail}")
    MEMBER_NOT_JOINED = (NOTE, ACTIVE, "member{s} {ids} {is} listed but {has} not joined:",
        "run dbaccessor status there, start {it} if necessary, or use dbaccessor remove-member")

    # Other members
    NOT_RESPONDING = (FAULT, ACTIVE, "{names} {is} not responding", "[is_overdue?revive {them}, or {gone_with_quorum}]")
    MEMBER_HELD = (FAULT, ACTIVE, "{names} {is} stopped on purpose", "to start {it}: juju run {units} start-service")
    MEMBER_SHUT_DOWN = (FAULT, ACTIVE, "{names} {is} not responding: it was shut down and may be restarting")
    MEMBER_RESTARTING = (FAULT, ACTIVE, "{names} {is} restarting")
    MEMBER_LEAVING = (FAULT, ACTIVE, "{names} {is} being removed")
    UNSETTLED = (NOTE, ACTIVE, "it has not heard from the leader yet")
    NOT_FOLLOWING = (FAULT, ACTIVE, "it is not following the leader", "if this persists, restart it")
    LAGGING = (FAULT, ACTIVE, "it is not storing new writes",
        "if this persists, check its disk and whether large packets reach it (MTU)")
    REFUSING = (FAULT, ACTIVE, "it is rejecting new writes while it waits for a snapshot or older entries",
        "if this persists, see its log")
    DATA_NOT_IN_USE = (FAULT, ACTIVE, "it is running but not using its data, for example after a restore",
        "see its own status for what to do")
    MEMBER_UNSUPPORTED = (FAULT, ACTIVE, "it {detail}")
    MEMBER_UNHEALTHY = (FAULT, ACTIVE, "{detail}")
    SPLIT = (FAULT, WAITING, "the cluster has split: {names} {is} in a rival epoch",
        f"stop the writers, then {_CHOOSE_DATA}")
    REMOVED_VOTERS = (FAULT, BLOCKED, "removed machines still have every vote",
        "switch off only {ip} ({name}) until this clears")
    DROPPED = (PRECAUTION, ACTIVE, "dropped {ids}: keep their machines off", "see `hactl status`")
    DROPPED_UNLISTED = (PRECAUTION, ACTIVE, "dropped {ids}: keep their machines off until this message disappears",
        "[sql_ids?once those machines no longer exist:"
        ' hactl sql --write --yes "DELETE FROM controller_dropped WHERE controller_id IN ({sql_ids})"]')
    DROPPED_LISTED = (PRECAUTION, ACTIVE,
        "dropped {ids}: each rejoins when it starts; do not start one that cannot reach this machine")

    # Writes have stopped
    STALL = (OUTAGE, ACTIVE,
        "commits have stalled for over {duration} [mib?while replicating {mib} MiB|with {count} log {entries} waiting]",
        "check the network of {leader} (the leader) and the voters' disks"
        "[can_stop?; if that link is faulty, stop {leader}]")
    ELECTION = (OUTAGE, WAITING, "no leader; an election may be in progress")
    NO_QUORUM = (OUTAGE, BLOCKED, "no quorum: {names} {is} not responding", "revive {them}, or {gone}")
    NO_QUORUM_RECENT = (OUTAGE, BLOCKED, "no quorum: {names} {is} not responding",
        "unless this is a reboot, check the machines and the network")
    NO_QUORUM_ABSENT = (OUTAGE, WAITING, "no quorum: {detail}", "{advice}")
    NO_QUORUM_STARTING = (OUTAGE, WAITING, "no quorum until {names} {has} started")
    NO_QUORUM_PENDING_UNITS = (OUTAGE, BLOCKED,
        "no quorum: writes resume when [unit?{unit}|the {count} new units] {has} started",
        "if a new machine is stuck, remove its unit with --force")
    NO_QUORUM_VOTERS_REMOVED = (OUTAGE, BLOCKED, "no quorum: too many voters were removed",
        "unless a new unit has their storage, run [can_rebuild?rebuild-cluster|recover-cluster]"
        "[needs_force? force=true]")
    NO_QUORUM_ALL_RESPONDING = (OUTAGE, BLOCKED, "no quorum, although every remaining {noun} is responding",
        "[stopped?run {status} on {stopped} and fix what it reports; as a last resort, which can lose writes, ]"
        "{repair}")
    NO_QUORUM_EMPTY_MEMBER = (OUTAGE, BLOCKED, "no quorum: {detail}",
        "mount its disk or put its data back, then restart it; if the data is permanently lost,"
        " restart this member with the lost members marked as departed, then list them again")
    NO_QUORUM_OLD_DISKS = (OUTAGE, BLOCKED, "no quorum: the data on {names} predates a rejoin under a new identity",
        "put the newer data back;"
        " if it is lost, stop {names} and rebuild the cluster on {newest} with {force}, which can lose writes")
    NO_LEADER_HERE = (OUTAGE, WAITING, "no leader here, but {name} is following {leader}")
    NO_LEADER_ALONE = (OUTAGE, BLOCKED, "no leader, although this node is the only member",
        "check the log and restart {process}")
    NO_LEADER_NO_ADDRESS = (OUTAGE, BLOCKED, "no leader, and the configuration does not assign this {noun} an address",
        "{advice}")
    NO_LEADER_OLD_CONF = (OUTAGE, BLOCKED,
        "no leader; the configuration (generation {generation}) is not newer than the last join (generation {joined})",
        "{newer_conf}")
    NO_LEADER_REMOVED_RUNNING = (OUTAGE, BLOCKED,
        "no leader; {name} was removed but is still responding with this cluster's data", "stop {process} on {name}")
    NO_LEADER_NOT_CONTACTED = (OUTAGE, BLOCKED, "no leader; member {name} could not be contacted yet",
        "if this persists, use {recover}")
    NO_LEADER_HOLDING = (OUTAGE, WAITING, "no leader; member {name} has not been silent for long enough")
    NO_LEADER_OUTDATED_LOG = (OUTAGE, BLOCKED, "no leader; {detail}", "compare the members' data with {recover}")

    # Starting and joining
    NO_CONF = (LOCAL, WAITING, "[detail?{detail}|there is no controller configuration file yet]",
        "wait for the charm to write it (see juju status); without a charm, call ownconf.write")
    CONF_REJECTED = (LOCAL, WAITING, "a newer controller.conf was rejected: {detail}")
    CONF_OF_OTHER_MEMBER = (LOCAL, WAITING, "the configuration is {noun} {theirs}'s, but this node is {noun} {ours}'s",
        "write the configuration for {noun} {ours}; {conf}")
    CONF_OF_OTHER_CLUSTER = (LOCAL, WAITING,
        "the configuration is for cluster {theirs}, but this node is a member of {ours}",
        "if the configuration is correct, restart {process}: it will move its data to aside/")
    NO_CLUSTER_IDENTITY = (LOCAL, WAITING,
        "the leader unit has not yet published the cluster's identity and which controller bootstraps it")
    CHECKING_CLUSTER = (LOCAL, WAITING, "asking the other {noun}s whether the cluster exists")
    CHECKING_EPOCH = (LOCAL, WAITING, "asking the other members whether a newer epoch exists")
    NO_BOOTSTRAP_ADDRESS = (LOCAL, WAITING, "{name} will bootstrap the cluster but has no address yet")
    NO_MEMBER_FOUND = (LOCAL, WAITING,
        "no member of cluster {cluster} has responded yet[silent? (no response from {silent})]",
        "[had_data?start one of the others; if all have put their data aside, use {recover} with those directories]"
        "[needs_all?the other members must also be started{bootstrap}][needs_one?start one of the others]"
        "[is_new?{bootstrap}][needs_first?the {noun} that bootstraps the cluster must be running; see its status]")
    NO_LEADER_TO_JOIN = (LOCAL, WAITING, "no leader among the responding members: {names}",
        "{wake_others}[may_have_data?; if this member had data, mount its disk]"
        "[all_empty?; if their cluster is permanently lost, stop all members and move their state directories away]")
    AFTER_REBOOT = (LOCAL, WAITING,
        "after the reboot, this node is waiting for Juju's start hook or for a response from {names}",
        "start these controllers' machines; if they are permanently lost, use {recover}")
    RAN_ALONE = (LOCAL, WAITING,
        "this node has run alone, and will not start with a longer member list until {noun} {ids} responds",
        "start the new members, or list them as departed until they are ready")
    NOT_REGISTERED = (LOCAL, WAITING, "{detail}",
        "the member retries automatically and will serve once it is registered")
    UNSUPPORTED_VERSION = (LOCAL, BLOCKED, "{name} {detail}", "{upgrade}")
    LEFT = (LOCAL, WAITING, "{name} has left the cluster permanently", "{after_leaving}")
    REMOVED = (LOCAL, WAITING, "{name} was removed from the cluster", "{after_removal}")

    # The node
    NODE_STOPPED = (LOCAL, WAITING, "this {noun}'s database node is not running")
    NODE_NOT_RESPONDING = (LOCAL, WAITING, "this {noun}'s node is not responding",
        "if this persists, check the log and restart {process}")
    NODE_CANNOT_RESTART = (LOCAL, WAITING, "{detail}", "fix the cause; the node will then restart automatically")
    RAFT_NOT_PARSED = (LOCAL, WAITING, "{detail}",
        "run the same release on all members, then restart this one")
    STEP_FAILED = (LOCAL, WAITING, "{state}: {detail}", "retrying every {seconds} s")
    DRAINING = (LOCAL, WAITING, "{detail}")
    FALLBACK_SQLITE = (NOTE, ACTIVE,
        "the engine was built with the fallback SQLite {version}, which lacks security fixes:",
        "reinstall from a wheel or with HA_CONTROLLER_SQLITE_SOURCE, and restart this member"
        " (see docs/reference/libdqlite.md in the project's source)")

    # Disks
    DISK_FULL = (LOCAL, BLOCKED, "the disk that holds {directory} is full: it needs {mib} MiB and free inodes",
        "free up space on it to resume")
    DISK_HANGING = (LOCAL, BLOCKED, "the disk that holds {directory} is hanging: a write is taking over {seconds} s",
        "check the disk")
    DISK_REJECTS_WRITES = (LOCAL, BLOCKED, "the disk that holds {directory} rejects writes: {detail}", _REPAIR_DISK)
    DISK_WRITE_FAILED = (LOCAL, BLOCKED, "a write to the disk that holds {directory} failed: {detail}", _REPAIR_DISK)
    DISK_NOT_CHECKED = (LOCAL, BLOCKED, "{directory} cannot be checked for free space: {detail}", _REPAIR_DISK)
    DISK_FAILED = (OUTAGE, BLOCKED, "the disk containing {directory} has failed ({detail}):",
        "see `dmesg` on the machine")
    NEARLY_FULL = (CAPACITY, ACTIVE, "database{s} {names} {is} over {percent}% full",
        "delete rows, or [can_raise?raise application-database-mib|move tables to another database]")
    BEING_REPLACED = (WORKLOAD, ACTIVE, "database {database} is being replaced, so its programs wait",
        "if [is_charm?restore-database|`dbaccessor import --replace`] has failed or was interrupted, repeat it")
    WRITE_LOCK_HELD = (WORKLOAD, ACTIVE, "database {database}: write lock held for {seconds} s by {holder}",
        "if other writers are waiting, end that transaction or stop its program")

    # Lost, damaged and copied data
    DATA_LOST = (LOST_DATA, BLOCKED, _DATA_LOST,
        "to restore a backup: juju run {app}/leader restore-backup new-cluster=true file=FILE;"
        " to recover an old unit's state directory: juju run {app}/leader recover-cluster force=true from=DIR;"
        " to continue without the data: juju run {app}/leader accept-data-loss")
    DATA_LOST_BRIEF = (LOST_DATA, BLOCKED, _DATA_LOST, _RESTORE_OR_ACCEPT)
    DATA_LOST_AND_MORE = (LOST_DATA, BLOCKED, f"{_DATA_LOST} ({POINTER}); {{detail}}",
        f"for the lost data, {_RESTORE_OR_ACCEPT}")
    WRITES_ROLLED_BACK = (LOST_DATA, ACTIVE, "a rollback lost acknowledged writes that only {name} has",
        "to go back to them, run {recover} there on {directory}; to continue without them, move that directory away")
    DATA_MISSING = (LOCAL, WAITING, "the data of {name} is missing, and the others have no leader",
        "put the data back, or start one of the others; if all have put their data aside, use {recover}")
    DATA_MISSING_LAST_MEMBER = (LOCAL, BLOCKED,
        "cluster {cluster} exists, but its data is missing from this {noun}, which is the last one",
        "put the data back, or use {recover}[is_new?{bootstrap}]")
    DATA_MISSING_EVERYWHERE = (LOCAL, BLOCKED, "the data is missing from every {noun}",
        "put it back, or use {recover}{bootstrap}")
    NEW_CLUSTER_DUE = (LOCAL, WAITING, "every unit with the data was removed; waiting for a new, empty cluster",
        "if this persists, see the other units' status")
    DATA_KEPT = (LOCAL, WAITING, "{detail}; it stays in place until the others have a leader",
        "start the other members, or put the correct files back; if neither is possible, use {recover}")
    DATA_DAMAGED = (LOCAL, WAITING, "the node cannot start on its data: {detail}",
        "start the other members; if they are lost, use {recover} --salvage")
    COPY_OLD_CONF = (LOCAL, WAITING,
        COPY + "; the configuration may also be outdated, because it does not list {names}",
        "{newer_conf}")
    COPY_NO_RESPONSE = (LOCAL, WAITING, COPY + "; no response from {names}",
        "start {names}; if that is not possible, use {recover}")
    COPY_EMPTY_MEMBER = (LOCAL, WAITING, COPY + "; {detail}",
        "mount its disk or put its data back, then restart it; if that is not possible, use {recover}")
    COPY_COMPARING = (LOCAL, WAITING, COPY + "; the members are determining which of them has the newest log",
        "if this persists, use {recover}")
    COPY_ORIGINALS_EXIST = (LOCAL, WAITING, COPY + "; {names} have their original directories, but no leader",
        "see {status} there")
    COPY_NOT_NEWEST = (LOCAL, WAITING, COPY + "; {name} must start first", "see {status} there")
    COPY_OUTDATED = (LOCAL, WAITING, COPY + "; the newest log ends at {end}, but the charm has recorded {recorded}",
        "find a newer copy; if there is none, use {recover}")

    # Epochs, restores and other clusters
    OLD_EPOCH = (LOCAL, WAITING, "{detail}", "start a {noun} from that epoch; if none is left, use {recover}")
    SERVING_OLD_EPOCH = (LOCAL, WAITING, "{detail}",
        "before all {noun}s are next stopped at the same time, " + _CHOOSE_DATA)
    RIVAL_EPOCH = (LOCAL, WAITING, "{name} and this one are in rival epochs {theirs} and {ours}", _CHOOSE_DATA)
    RIVAL_EPOCHS_TO_JOIN = (LOCAL, WAITING, "the members are in rival epochs, {one} and {other}", _CHOOSE_DATA)
    RESTORE_ASKING = (LOCAL, WAITING,
        "asking the other members whether they are still serving, before the restored data replaces theirs")
    RESTORE_IN_DOUBT = (LOCAL, WAITING, "{detail}", "fix that, or repeat the restore or recovery with --force")
    RESTORE_CONTESTED = (LOCAL, WAITING, "member {id} was also restored and has not yielded yet",
        "if this persists, see its status")
    RESTORE_ELSEWHERE = (LOCAL, WAITING, "{name} has restored data and is still checking with the other members",
        "if this persists, see its status; to keep this member's data, stop that one")
    RESTORE_WITHDRAWN = (LOCAL, WAITING, "the restored data is not used, because {detail}",
        f"{_KEEP_OTHERS}; to replace their data, repeat the restore or recovery with --force")
    OTHER_CLUSTER_SERVING = (LOCAL, WAITING, "member {id} is already serving another cluster with the same name",
        f"{_KEEP_OTHERS}; or correct the member list")
    OTHER_CLUSTER_DATA = (LOCAL, WAITING, "member {ids} has the data of another cluster with the same name",
        _CORRECT_LIST)
    OTHER_CLUSTER_NAME = (LOCAL, WAITING, "member {ids} belongs to a cluster that is not named {cluster}",
        "give all members the same `cluster`, or correct `members`")
    SEVERAL_CLUSTERS = (LOCAL, WAITING, "{noun} {ids} have the data of {total} clusters with the same name",
        _CORRECT_LIST)
    CLAIMED = (LOCAL, WAITING, "this {noun} started its own cluster,"
        " but {noun} {id} of another cluster counts it as a member",
        "to join that cluster, stop this member, move its state directory away,"
        " and start it with that cluster's member list;"
        " to keep this data as a separate cluster, stop this member and use dbaccessor recover")

    # Addresses
    NO_ADDRESS = (LOCAL, WAITING, "the configuration (generation {generation}) does not assign {name} an address",
        "{address}")
    ADDRESS_LOST = (LOCAL, BLOCKED, "the address {ip} is not on this machine",
        "reassign the address to this machine; a new address is only used once it is in the configuration")
    CANNOT_LISTEN = (LOCAL, BLOCKED, "cannot listen on {ip} port {port}: {detail}",
        "check this machine's addresses and what else is using this port; the member retries automatically")
    NAME_UNUSABLE = (LOCAL, BLOCKED, "this member cannot listen: {detail}", _USE_LISTEN)
    NAME_NEEDS_TLS = (LOCAL, BLOCKED, "this member cannot listen: {detail}", "give the members a secret")
    NAME_IS_LOOPBACK = (LOCAL, BLOCKED, "this member cannot listen: {detail}",
        "correct /etc/hosts, or set `listen` to 0.0.0.0")
    LISTENING_ON_LOOPBACK = (LOCAL, WAITING, "{detail}", "{advice}")
    MEMBER_ADDRESS = (LOCAL, WAITING, "{name}: {detail}",
        "correct the name or the member list; this member will keep retrying")
    MEMBER_MOVED = (LOCAL, WAITING, "{name}: {detail}",
        "this member will switch to the new address once that changes;"
        " or restart it with the new address in its member list")
    WRONG_ID = (LOCAL, WAITING, "the cluster knows {host} as member {real_id}, not as {id}",
        "if this persists, restart this member with {real_id}={host} in `members`")
    DUPLICATE_PROCESS = (LOCAL, WAITING,
        "{noun} {reporter} is in contact with another process running as {noun} {id}, at {host}", _ONE_PROCESS)
    DUPLICATE_ACCEPTED = (LOCAL, WAITING, "{noun} {reporter} has accepted another process as {noun} {id}",
        f"{_ONE_PROCESS}; to keep this one, restart it afterwards")
    UNRESOLVED_MEMBERS = (NOTE, ACTIVE, "no address yet for controller {ids}")
    ADDRESS_NOTE = (NOTE, ACTIVE, "{detail}")

    # Bindings
    NETWORK_UNKNOWN = (LOCAL, WAITING, "{detail}")
    BINDING_EMPTY = (LOCAL, WAITING, "no address on the db-cluster binding yet")
    BINDING_NOT_LOCAL = (OUTAGE, BLOCKED,
        "run `juju bind {app} db-cluster=<space>`: no local-cloud address among {addresses}")
    BINDING_AMBIGUOUS = (OUTAGE, BLOCKED,
        "run `juju bind {app} db-cluster=<space>` to choose between several local-cloud addresses: {addresses}")
    SUBNET_AMBIGUOUS = (OUTAGE, BLOCKED, "several local-cloud addresses in one subnet",
        "remove one, because a binding cannot choose between them: {addresses}")
    ADDRESS_NOT_PUBLISHED = (LOCAL, WAITING, "waiting for the leader to publish this unit's address")
    ADDRESS_TAKEN = (LOCAL, WAITING, "{ip} is already used by {name}:", "give this machine its own address")
    MANAGEMENT_EMPTY = (LOCAL, WAITING,
        "juju-mgmt-space is {space}: [detail?{detail}|no address on the management binding]",
        _BIND_MANAGEMENT)
    MANAGEMENT_UNREACHABLE = (LOCAL, BLOCKED, "juju-mgmt-space is {space}:",
        _BIND_MANAGEMENT + "; no address is reachable by agents among {addresses}")
    MANAGEMENT_NOT_BOUND = (NOTE, ACTIVE,
        "juju-mgmt-space is {space}: agents dial {subnets}, the subnets of db-cluster",
        "to use other subnets, run `juju bind {app} management=<space>`")

    # Certificates
    CERTIFICATE_UNUSABLE = (LOCAL, WAITING, "{detail}", "{advice}")
    CERTIFICATE_REJECTED = (LOCAL, WAITING, "member {id}: {detail}", "{trust}")
    CERTIFICATE_REJECTED_JOINING = (LOCAL, WAITING, "this {noun} can reach {names}, but a certificate was rejected",
        "{trust}")
    CERTIFICATE_NOT_SIGNED = (LOCAL, WAITING, "waiting for the leader to sign this unit's certificate")
    CERTIFICATE_NOT_INSTALLED = (LOCAL, WAITING, "cannot use the published certificate: {detail}")
    SIGNING_DELAYED = (LOCAL, WAITING, "{detail}")
    SIGNING_REFUSED = (LOCAL, BLOCKED, "{detail}")
    API_CERTIFICATE = (NOTE, ACTIVE, "{detail}")

    # controllerd and its workers
    DAEMON_STATE = (LOCAL, WAITING, "controllerd is {state}")
    DAEMON_NOT_RESPONDING = (LOCAL, WAITING, "controllerd is not responding yet")
    DAEMON_FAILED = (OUTAGE, BLOCKED, "{service} failed to start:", "see `journalctl -u {service}`")
    DAEMON_HELD = (LOCAL, MAINTENANCE, "controllerd was stopped on purpose",
        "to start it: juju run {unit} start-service")
    DAEMON_STOPPING = (LOCAL, MAINTENANCE, "a stop is {detail}")
    DAEMON_TOO_OLD = (LOCAL, BLOCKED, "controllerd {detail}:", "{upgrade}")
    NEW_CODE_FAILS = (LOCAL, BLOCKED, "this charm's code was not installed: {detail}",
        "correct that, or refresh to the previous charm")
    RESTART_PENDING = (LOCAL, WAITING, "restart pending: {detail}")
    REFRESH_PAUSED = (LOCAL, BLOCKED, "restart pending: paused after {after}",
        "to continue: juju run {unit} resume-refresh")
    UNCONFINED = (NOTE, ACTIVE, "running unconfined because manifolds are installed")
    WORKERS_OPENING = (LOCAL, WAITING, "the workers are opening their databases")
    WORKER_FAILING = (LOCAL, BLOCKED, "{detail}", "see `hactl engine`")
    WORKER_FAILING_ELSEWHERE = (FAULT, ACTIVE, "{name}: {detail}", "see `hactl engine` there")
    WORKER_NOTE = (NOTE, ACTIVE, "{detail}")
    JOB_FAILING = (WORKLOAD, ACTIVE, "{detail}", "see `hactl jobs`")
    PROVIDER_FAILING = (WORKLOAD, ACTIVE, "{name}: {detail}", "see `hactl machines`")

    # Units and the application
    INVALID_OPTION = (LOCAL, BLOCKED, "{detail}")
    SHARED_MACHINE = (LOCAL, BLOCKED, "{other} already uses this machine:",
        "remove {unit} and add a unit on another machine")
    NO_PEER_RELATION = (LOCAL, WAITING, "waiting for the db-cluster peer relation")
    UNITS_STARTING = (LOCAL, WAITING, "waiting for {names} to start")
    NOT_PUBLISHED = (LOCAL, WAITING, "waiting: [detail?{detail}|the leader has not published the controllers yet]")
    BOOTSTRAP_UNCONFIRMED = (LOCAL, WAITING,
        "waiting for the next hook to confirm which controller bootstraps the cluster")
    INCOMPLETE_VIEW = (NOTE, ACTIVE, "{detail}")
    INVALID_DATABAG = (LOCAL, BLOCKED, "{detail}")
    CONF_NOT_WRITTEN = (LOCAL, WAITING, "controller.conf not written: {detail}")
    DEPARTED = (OUTAGE, BLOCKED, "controller {id} has departed permanently:", "remove this unit and add a new one")
    LEADER_UNIT_NOT_JOINED = (LOCAL, WAITING, "the leader unit has not joined the cluster yet", "see the units' status")
    LEADER_UNIT_NO_REPORT = (LOCAL, WAITING,
        "see the units' status: the leader unit has no report from its own controllerd yet")

    # Storage and backups
    STORAGE_DETACHED = (LOCAL, WAITING, "this unit's storage (name: data) is not attached")
    STORAGE_WRONG = (LOCAL, BLOCKED, "{storage} does not contain this unit's data:",
        "run juju detach-storage {storage}, then attach the correct storage")
    STORAGE_OUTDATED = (LOST_DATA, BLOCKED, "this unit's storage [is_member?may be|is] outdated:",
        "juju add-unit {app} --attach-storage {storages}; if that storage is lost:"
        " juju run {unit} [is_member?rebuild-cluster force=true|recover-cluster force=true from={aside}]")
    STORAGE_UNUSED = (NOTE, ACTIVE, "data is on the machine's disk, not in the data storage",
        "to move it: juju add-unit {app}, then juju remove-unit {unit}")
    STORAGE_HAS_WRITES = (LOST_DATA, BLOCKED, "{directory} may contain writes that the cluster lacks:",
        "move it elsewhere, or preview what reverting to it would discard:"
        " juju run {unit} recover-cluster force=true from={directory}")
    DATA_ASIDE = (LOST_DATA, ACTIVE, "check {directory} for lost writes, then move it")
    REPLACING_DATA = (LOCAL, MAINTENANCE, "replacing the cluster's data")
    BACKUP_S3 = (NOTE, ACTIVE, "{detail}")
    BACKUPS_NOT_SCHEDULED = (NOTE, ACTIVE, "backups are not scheduled:", "see `systemctl status {timer}`")
    BACKUP_FAILED = (NOTE, ACTIVE, "backup failed at {time}: {detail}")
    BACKUP_UNFINISHED = (NOTE, ACTIVE, "the backup started at {time} has not finished")
    LAST_BACKUP = (NOTE, ACTIVE, "last backup {time}")

    # Related applications
    DATABASE_MISSING = (LOST_DATA, BLOCKED, "{title} is waiting because database {database} is missing:",
        f"restore its data, or run {_HAND_OVER} database=new")
    DATABASE_OWNER_UNKNOWN = (OUTAGE, BLOCKED, "{title} may be the owner of {databases}:",
        "[holder?it now holds {holder}'s data; if that is right, ]"
        "[is_restoring?when the restore of {database} has finished, ]"
        + _HAND_OVER + " database={database}, or database=new")
    DATABASE_REQUESTED_TWICE = (OUTAGE, BLOCKED,
        "{title} requested database {request} twice, so relation {relation} has no database:",
        "give each endpoint its own database_name, or remove one relation")
    DATABASE_DELAYED = (LOCAL, WAITING, "{application} is waiting for its database: {detail}")
    CREDENTIALS_DELAYED = (LOCAL, WAITING, "cannot update the list of valid credentials yet: {detail}")
    API_ACCESS_DELAYED = (LOCAL, WAITING, "{names} {is} waiting for API access: {detail}")

    # Removal
    LEAVING = (LOCAL, MAINTENANCE, "leaving the cluster")
    LEAVING_AFTER_JOBS = (LOCAL, MAINTENANCE, "will leave the cluster after {detail}")
    LAST_COPY_NO_GOAL = (LOCAL, WAITING, f"{_LAST_COPY} Juju has not reported which units are staying")
    LAST_COPY_HELD = (LOCAL, BLOCKED, f"{_LAST_COPY} stopped on purpose:",
        "juju exec --machine {machine} -- sudo rm {file}")
    LAST_COPY_NOT_RESPONDING = (LOCAL, BLOCKED, f"{_LAST_COPY} controllerd is not responding:",
        "see `journalctl -u ha-controller`")
    LAST_COPY_ELECTION = (LOCAL, WAITING, f"{_LAST_COPY} waiting for the cluster to elect a leader")
    LAST_COPY_NO_LEADER = (LOCAL, BLOCKED, f"{_LAST_COPY} the cluster has no leader:",
        "start the other units' machines")
    LAST_COPY_LEAVING = (LOCAL, WAITING, _LAST_COPY + " this unit [detail?{detail}|is leaving the cluster]")
    LAST_COPY_NO_SUCCESSOR = (LOCAL, WAITING, _LAST_COPY + " waiting for [names?{names}|a new unit] to join",
        "if that fails, add another unit")
    LAST_COPY_ROLLED_BACK = (LOCAL, BLOCKED, "has the only copy of writes that a rollback lost:",
        "save {directory} on another machine with juju scp, then move it with juju ssh")
    COPYING_BACKUPS = (LOCAL, MAINTENANCE, "copying this unit's backups to the units that stay")
    BACKUPS_NOT_COPIED = (LOCAL, BLOCKED, "has the only copy of {count} backup{s}: {detail}",
        "correct that, or move {file} out of {directory} with juju ssh")
    BACKUPS_LOST = (LOCAL, MAINTENANCE, "no unit stays, so these backups are lost with this machine: {files}")
    DAEMON_STOPPED = (LOCAL, MAINTENANCE, "controllerd stopped")
    SERVICE_REMOVED = (LOCAL, MAINTENANCE, "{detail}")
# fmt: on
