"""Deliberate bugs in the installation of workers."""

from teeth.change import Change

CHANGES = (
    Change(
        "a package that has never run with a lease counts as tried",
        "controller.packages.installer:Installer._watch_plugins",
        "lambda self: asyncio.sleep(0)",
        "tests/unit/controller/packages/test_installer.py::test_a_candidate_is_installed_only_after_it_ran_with_a_lease",
    ),
    Change(
        "new workers restart a controller whose refresh is paused",
        "controller.packages.installer:Installer._restart_problem",
        "lambda self: None",
        "tests/unit/controller/packages/test_installer.py::test_no_restart_while_a_refresh_is_pending",
    ),
)
