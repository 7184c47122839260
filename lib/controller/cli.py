"""hactl, the operator's command, which queries and manages controllers, or repairs a stopped controller's data.

The exit codes are the same for every subcommand: 0 done or healthy, 1 refused or failed, 2 usage error, 3 degraded, 4
no quorum, 5 no response. The subcommands are in `lib/controller/hactl/verbs/`.
"""

from __future__ import annotations

from controller.hactl import process_title


def main() -> None:
    process_title.hide()  # Hide secrets from `ps` before the import below, which takes most of a second.
    try:
        from controller.hactl import app
    except KeyboardInterrupt:
        raise SystemExit("hactl: interrupted; nothing was changed") from None
    app.run()


if __name__ == "__main__":
    main()
