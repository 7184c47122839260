variable "app_name" {
  description = "Name of the application in the model."
  type        = string
  default     = "controller"
}

variable "base" {
  description = "Operating system base for the machines: `ubuntu@24.04` or `ubuntu@26.04`."
  type        = string
  default     = "ubuntu@24.04"
}

variable "channel" {
  description = "Charmhub channel to deploy from."
  type        = string
  default     = "latest/edge"
}

variable "config" {
  description = "Charm configuration options."
  type        = map(string)
  default     = {}
}

variable "constraints" {
  description = "Machine constraints, such as `arch=amd64 mem=4G`."
  type        = string
  default     = null
}

variable "endpoint_bindings" {
  description = "Endpoint bindings, such as `[{ endpoint = \"db-cluster\", space = \"internal\" }]`. An entry without an endpoint sets the default space."
  type        = set(object({ endpoint = optional(string), space = string }))
  default     = null
}

variable "expose" {
  description = "Opens the API port in the cloud's firewall. Use `{}` to allow everyone, or restrict access with comma-separated `cidrs`, `endpoints` and `spaces`."
  type        = object({ cidrs = optional(string), endpoints = optional(string), spaces = optional(string) })
  default     = null
}

variable "machines" {
  description = "IDs of existing machines, one per unit. If set, `units` is ignored."
  type        = set(string)
  default     = null

  validation {
    condition     = var.machines == null ? true : length(var.machines) > 0
    error_message = "With no machines, the provider would delete every unit and its data. List at least one, or set machines to null."
  }
}

variable "model_uuid" {
  description = "UUID of the model to deploy to."
  type        = string
  nullable    = false
}

variable "revision" {
  description = "Charm revision. Defaults to the latest revision in the channel."
  type        = number
  default     = null
}

variable "storage" {
  description = "Storage directives, such as `{ data = \"lxd,10G\" }`."
  type        = map(string)
  default     = {}
}

variable "units" {
  description = "Number of units. A three-unit cluster survives the loss of any one unit."
  type        = number
  default     = 3
  # For null, the provider would shrink the cluster to one unit.
  nullable = false

  validation {
    condition     = var.units >= 1
    error_message = "With no units, the provider would delete all data. Set units to 1 or more."
  }
}
