"""No test leaves a member behind."""

from memberprocesses import no_member_outlives_its_test as no_member_outlives_its_test
