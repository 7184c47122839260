"""Record when an order was placed. SQLite has to rebuild the table for this default."""

import sqlalchemy as sa
from alembic import op

revision, down_revision = "0002", "0001"


def upgrade() -> None:
    with op.batch_alter_table("shop_order", recreate="always") as batch:
        batch.add_column(sa.Column("placed", sa.DateTime, nullable=False, server_default=sa.func.now()))
