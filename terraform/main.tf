# The provider counts a leaving unit as present. So if all machines were changed, and changed back while the old units
# still leave, it would remove the new units too, and no copy of the data would remain.
resource "terraform_data" "first_machines" {
  input = var.machines

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  storage_names = var.storage == null ? "" : join(",", keys(var.storage))
}

# The provider sends a new storage directive to Juju only with a charm refresh. Otherwise the apply succeeds, but new
# units get no storage.
resource "terraform_data" "first_storage" {
  input = local.storage_names

  lifecycle {
    ignore_changes = [input]
  }
}

resource "juju_application" "controller" {
  name       = var.app_name
  model_uuid = var.model_uuid

  charm {
    name     = "ha-controller"
    base     = var.base
    channel  = var.channel
    revision = var.revision
  }

  config             = var.config
  constraints        = var.constraints
  endpoint_bindings  = var.endpoint_bindings
  machines           = var.machines
  storage_directives = var.storage
  units              = var.machines == null ? var.units : null

  dynamic "expose" {
    for_each = var.expose == null ? [] : [var.expose]
    content {
      cidrs     = expose.value.cidrs
      endpoints = expose.value.endpoints
      spaces    = expose.value.spaces
    }
  }

  lifecycle {
    # For a new name, model, base, constraint or storage, the provider would delete the application with its storage,
    # and deploy an empty one. README.md says how to make these changes.
    prevent_destroy = true

    precondition {
      condition = (
        var.machines == null || terraform_data.first_machines.input == null
        ? (var.machines == null) == (terraform_data.first_machines.input == null)
        : length(setsubtract(terraform_data.first_machines.input, var.machines)) == 0
      )
      error_message = "This change to `machines` could delete the data. Move the units with Juju, and wait until the old ones are gone. Then apply with -replace for this module's terraform_data.first_machines."
    }

    precondition {
      condition     = local.storage_names == terraform_data.first_storage.input
      error_message = "Cannot add or remove an entry in `storage` after deployment: new units would not reflect the change. Restore the variable, and run `juju refresh ${var.app_name} --storage data=POOL,SIZE` when you next upgrade the charm. See \"Add storage to a deployed application\" in the module's README."
    }
  }
}
