variable "app_name" {
  description = "Name of the application in the model."
  type        = string
  default     = "controller"
}

variable "base" {
  description = "Operating system of the machines."
  type        = string
  default     = "ubuntu@24.04"
}

variable "channel" {
  description = "Channel of the charm on Charmhub."
  type        = string
  default     = "latest/edge"
}

variable "config" {
  description = "Options of the charm."
  type        = map(string)
  default     = {}
}

variable "constraints" {
  description = "Constraints of the machines, such as `arch=amd64 mem=4G`."
  type        = string
  default     = null
}

variable "endpoint_bindings" {
  description = "Spaces of the endpoints, such as `[{ endpoint = \"db-cluster\", space = \"internal\" }]`. An entry without an endpoint sets the default."
  type        = set(object({ endpoint = optional(string), space = string }))
  default     = null
}

variable "expose" {
  description = "Opens the API's port in the cloud's firewall: `{}` for all, or comma-separated `cidrs`, `endpoints` and `spaces`."
  type        = object({ cidrs = optional(string), endpoints = optional(string), spaces = optional(string) })
  default     = null
}

variable "machines" {
  description = "Ids of existing machines, one for each unit. With these, `units` has no effect."
  type        = set(string)
  default     = null

  validation {
    condition     = var.machines == null ? true : length(var.machines) > 0
    error_message = "Without a machine, the provider deletes every unit with its data. Name at least one, or set machines to null."
  }
}

variable "model_uuid" {
  description = "UUID of the model to deploy to."
  type        = string
  nullable    = false
}

variable "revision" {
  description = "Revision of the charm. Null: the newest one of the channel."
  type        = number
  default     = null
}

variable "storage" {
  description = "Storage directives, such as `{ data = \"lxd,10G\" }`."
  type        = map(string)
  default     = {}
}

variable "units" {
  description = "Number of units. Three survive the loss of any one."
  type        = number
  default     = 3
  # For null, the provider would shrink the cluster to one unit.
  nullable = false

  validation {
    condition     = var.units >= 1
    error_message = "With no unit left, the provider deletes all data. Set units to 1 or more."
  }
}
