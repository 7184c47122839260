"""A job's problem, as the unit status shows it."""

from controller.scheduler import manager
from dbaccessor.status import Cluster, Member


def test_status_names_the_unit_but_leaves_the_jobs_error_unchanged():
    cluster = Cluster(members=[Member(controller_id="1", role="voter", unit="ha/4")])

    problem = manager._with_unit_name("failed on controller 1: RAID controller 1 is offline", cluster)

    assert problem == "failed on ha/4: RAID controller 1 is offline"
