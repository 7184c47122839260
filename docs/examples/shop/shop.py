"""A FastAPI service with SQLAlchemy and Alembic. DATABASE_URL is a `dbaccessor:///…` URL.

Start `uvicorn shop:app` on every machine. Then run `alembic upgrade head` on one of them.
"""

import contextlib
import os
from collections.abc import AsyncIterator

from fastapi import FastAPI, Request, Response
from sqlalchemy import exc, orm, select
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from dbaccessor import dbapi

engine = create_async_engine(os.environ["DATABASE_URL"])
Session = async_sessionmaker(engine)


class Base(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "shop_order"
    # The caller chooses the reference, so it can safely retry a request whose outcome is unknown.
    reference: orm.Mapped[str] = orm.mapped_column(primary_key=True)


@contextlib.asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with engine.connect():  # This starts the member, if the URL configures one.
        pass
    yield
    await engine.dispose()


app = FastAPI(lifespan=lifespan)


@app.put("/orders/{reference}", status_code=204)
async def place(reference: str) -> None:
    async with Session.begin() as session:
        await session.merge(Order(reference=reference))


@app.get("/orders")
async def orders() -> list[str]:
    async with Session() as session:
        return list(await session.scalars(select(Order.reference)))


@app.exception_handler(exc.DatabaseError)
async def try_again(_: Request, error: exc.DatabaseError) -> Response:
    if isinstance(error.orig, dbapi.Unavailable | dbapi.CommitInDoubt):
        return Response(status_code=503, headers={"Retry-After": "1"})
    raise error
