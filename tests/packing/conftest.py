"""No test leaves a member behind."""

from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
