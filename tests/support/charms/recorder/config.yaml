options:
  word: {type: string, default: one, description: Any text. `reboot` reboots the machine once.}
  token: {type: secret, description: A secret of the user.}
