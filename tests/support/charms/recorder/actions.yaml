look:
  description: Record what an action sees.
