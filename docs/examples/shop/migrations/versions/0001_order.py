"""Create the orders table."""

import sqlalchemy as sa
from alembic import op

revision, down_revision = "0001", None


def upgrade() -> None:
    op.create_table("shop_order", sa.Column("reference", sa.String, primary_key=True))
