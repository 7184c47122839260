"""Files, text, decoding and signals: code that every layer uses, and that knows nothing of Dqlite."""
