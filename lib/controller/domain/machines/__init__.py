"""The machines of models: their rows, the provisioner that starts them, and the provider that runs them."""
