"""The dialects for SQLAlchemy, and the backend for Django. Nothing else here imports these frameworks."""
