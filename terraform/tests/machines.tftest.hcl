# The runs share one state, in this order.
mock_provider "juju" {}

variables {
  model_uuid = "0b0e6d0c-5a0f-4c3e-8d5b-6f1c2a3b4c5d"
  machines   = ["1", "2", "3"]
}

run "the_first_machines_are_accepted" {}

run "machines_are_added" {
  variables {
    machines = ["1", "2", "3", "4", "5"]
  }
}

run "added_machines_are_removed_again" {}

run "other_machines_are_refused" {
  command = plan

  variables {
    machines = ["4", "5", "6"]
  }

  expect_failures = [juju_application.controller]
}

run "units_instead_of_machines_are_refused" {
  command = plan

  variables {
    machines = null
  }

  expect_failures = [juju_application.controller]
}

run "other_machines_are_accepted_with_replace" {
  variables {
    machines = ["4", "5", "6"]
  }

  plan_options {
    replace = [terraform_data.first_machines]
  }
}
