"""Runs the migrations beside the service, on any member's machine."""

import os

from alembic import context
from sqlalchemy import create_engine

with create_engine(os.environ["DATABASE_URL"]).connect() as connection:
    context.configure(connection, render_as_batch=True)
    with context.begin_transaction():
        context.run_migrations()
