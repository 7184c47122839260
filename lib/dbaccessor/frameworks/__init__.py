"""The SQLAlchemy dialects and the Django backend. No other package here imports these frameworks."""
