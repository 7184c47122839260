"""Runs the migrations on any member's host, while the service is running."""

import os

from alembic import context
from sqlalchemy import create_engine

with create_engine(os.environ["DATABASE_URL"]).connect() as connection:
    context.configure(connection, render_as_batch=True)
    with context.begin_transaction():
        context.run_migrations()
