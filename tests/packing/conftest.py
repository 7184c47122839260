"""Checks that no test leaves a member process behind."""

from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
