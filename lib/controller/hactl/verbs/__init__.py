"""hactl's subcommands, one module per group. `controller.hactl.app` lists them."""
