# `terraform init && terraform test`, with Terraform 1.14 or later. It uses the provider's schema, and needs no Juju.
mock_provider "juju" {}

variables {
  model_uuid = "0b0e6d0c-5a0f-4c3e-8d5b-6f1c2a3b4c5d"
}

run "three_units_that_are_not_exposed_by_default" {
  command = plan

  assert {
    condition     = juju_application.controller.units == 3 && length(juju_application.controller.expose) == 0
    error_message = "The defaults have changed."
  }
}

run "bindings_placement_and_exposure_reach_the_application" {
  command = plan

  variables {
    endpoint_bindings = [{ space = "public" }, { endpoint = "db-cluster", space = "internal" }]
    expose            = { cidrs = "192.0.2.0/24" }
    machines          = ["4", "5", "6"]
  }

  assert {
    condition = (
      length(juju_application.controller.endpoint_bindings) == 2
      && juju_application.controller.expose[0].cidrs == "192.0.2.0/24"
      && juju_application.controller.machines == toset(["4", "5", "6"])
    )
    error_message = "A variable does not reach the application."
  }
}

run "null_units_are_three" {
  command = plan

  variables {
    units = null
  }

  assert {
    condition     = juju_application.controller.units == 3
    error_message = "The provider would shrink the cluster to one unit."
  }
}

run "no_units_and_no_machines_are_refused" {
  command = plan

  variables {
    machines = []
    units    = 0
  }

  expect_failures = [var.machines, var.units]
}
