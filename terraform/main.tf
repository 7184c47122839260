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
  }
}
