"""Starts the longest fault runs first, and checks that no member process is left behind."""

from plugins.member_processes import no_member_outlives_its_module as no_member_outlives_its_module
from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
from plugins.work_order import pytest_collection_modifyitems as pytest_collection_modifyitems
from plugins.work_order import pytest_xdist_make_scheduler as pytest_xdist_make_scheduler
