"""hactl's verbs, one module for each group. `controller.hactl.app` lists them."""
