"""Order timeouts with FastAPI and async SQLAlchemy. Call `place` and `pay` from your views.

Install `sqlalchemy[asyncio]` and a driver, and set DATABASE_URL, as in `postgresql+asyncpg://shop@localhost/shop`.
Create the tables with your next migration, or with `Base.metadata.create_all`.

`SqlStore(Session.begin)` works too. Mark a run as done with `await tx.run_sync(store.mark_done, run)`.
"""

import os
from datetime import timedelta

from fastapi import FastAPI
from sqlalchemy import String, select, update
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import xcron
from xcron.fastapi import callback
from xcron.sqlalchemy import add_tables


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    state: Mapped[str] = mapped_column(String(16), default="unpaid")


add_tables(Base.metadata)
engine = create_async_engine(os.environ["DATABASE_URL"])
Session = async_sessionmaker(engine)

app = FastAPI()
url = os.environ["APP_URL"] + "/xcron/timers"
timers = xcron.AsyncTimers(xcron.AsyncClient(), Session.begin, url=url)
app.post("/xcron/timers")(callback(xcron.Receiver(os.environ["WEBHOOK_SECRET"]))(timers.receive))


async def place() -> int:
    async with Session.begin() as tx:
        tx.add(order := Order())
        await tx.flush()
        await timers.schedule(tx, f"order-{order.id}", "release", after=timedelta(minutes=30), body=order.id)
        return order.id


async def pay(id: int) -> bool:
    async with Session.begin() as tx:
        await timers.cancel(tx, f"order-{id}")
        await tx.execute(update(Order).filter_by(id=id, state="unpaid").values(state="paid"))
        return await tx.scalar(select(Order.state).filter_by(id=id)) == "paid"


@timers.handler("release")
async def release(tx: AsyncSession, timer: xcron.Timer) -> None:
    await tx.execute(update(Order).filter_by(id=timer.body, state="unpaid").values(state="released"))
