"""The paths of the charm's files on its machine. Tests patch them here.

They have no configurable root prefix, because every unit has its own machine or mount namespace.
"""

from pathlib import Path

STATE_DIR = Path("/var/lib/ha-controller")
UNIT_FILE = Path("/etc/systemd/system/ha-controller.service")
# Permits controllerd's node to start. The charm writes this file, and every boot deletes it.
START_PERMIT = Path("/run/ha-controller/start-permit")
# controllerd connects here for each run of a job, and keeps the jobs' code in JOBS_DIR, which every user can read.
JOBS_SOCKET = Path("/run/ha-controller/jobs.socket")
JOBS_DIR = Path("/var/lib/ha-controller-jobs")
JOBS_TMP_LINK = Path("/var/lib/ha-controller-job-tmp")  # A symlink to /tmp. See ha-controller-job-run@.service.j2.
# The copies of the code that controllerd and hactl run from, and the unit file that the next planned restart installs.
CODE_DIR = Path("/var/lib/ha-controller-code")
NEXT_UNIT_FILE = CODE_DIR / "next.service"
HACTL = Path("/usr/local/bin/hactl")
# After apt has replaced a library, needrestart restarts the services that use it, except those that this file names.
NEEDRESTART = Path("/etc/needrestart/conf.d/ha-controller.conf")
# Where a unit keeps its backups. An operator may mount another disk here.
BACKUPS = Path("/var/lib/ha-controller-backups")
# The S3 settings and credentials, readable only by root.
S3_ACCESS = Path("/etc/ha-controller/s3.json")
