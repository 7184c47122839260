# The runs share one state, in this order.
mock_provider "juju" {}

variables {
  model_uuid = "0b0e6d0c-5a0f-4c3e-8d5b-6f1c2a3b4c5d"
}

run "deployment_without_storage_is_accepted" {}

run "null_storage_is_not_a_change" {
  command = plan

  variables {
    storage = null
  }
}

run "added_storage_is_rejected" {
  command = plan

  variables {
    storage = { data = "lxd,10G" }
  }

  expect_failures = [juju_application.controller]
}

run "added_storage_is_accepted_with_replace" {
  variables {
    storage = { data = "lxd,10G" }
  }

  plan_options {
    replace = [terraform_data.first_storage]
  }

  assert {
    condition     = juju_application.controller.storage_directives["data"] == "lxd,10G"
    error_message = "The storage directive does not reach the application."
  }
}

run "unchanged_storage_is_accepted" {
  variables {
    storage = { data = "lxd,10G" }
    units   = 5
  }
}

run "removed_storage_is_rejected" {
  command = plan

  expect_failures = [juju_application.controller]
}
