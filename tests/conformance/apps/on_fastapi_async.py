"""The SDK's example for FastAPI with async SQLAlchemy."""

from typing import Any

import xcron
from fastapi import Response
from fastapi.concurrency import run_in_threadpool
from shop import ADD_EFFECT, ENGINE_OPTIONS, Shop, recipe, timer_options
from sqlalchemy import text
from xcron.fastapi import callback, lifespan, long_job

drivers = {"postgresql": "asyncpg", "mysql": "aiomysql", "sqlite": "aiosqlite"}
names = recipe("async_shop.py", drivers, {'"DATABASE_URL"]': f'"DATABASE_URL"], **{ENGINE_OPTIONS}'})
app = names["app"]


class AsyncShop(Shop):
    database = begin = names["Session"].begin
    loose = names["engine"].execution_options(isolation_level="AUTOCOMMIT").connect

    def unavailable(self) -> Response:
        return Response(status_code=503)

    async def effect(self, tx: Any, name: str, what: str) -> None:
        await tx.execute(text(ADD_EFFECT), {"name": name, "what": what})

    async def credit(self, run: xcron.Run) -> None:
        await run_in_threadpool(self.work, run.json())
        async with self.begin() as tx:
            await self.effect(tx, run.json()["name"], "credited")
            await tx.run_sync(self.store.mark_done, run)

    async def release(self, tx: Any, timer: xcron.Timer) -> Response | None:
        await self.effect(tx, timer.key, "released")
        return await run_in_threadpool(self.work, timer.body or {})

    async def price(self, tx: Any, timer: xcron.Timer) -> Response | None:
        await self.effect(tx, timer.key, "priced")
        return await run_in_threadpool(self.work, timer.body or {})

    async def create(self, task: dict[str, Any]) -> str:
        return await run_in_threadpool(super().create, task)

    async def place(self, order: dict[str, Any]) -> None:
        async with self.loose() if order.get("loose") else self.begin() as tx:
            await self.effect(tx, order["name"], "placed")
            if options := timer_options(order):
                await self.timers.schedule(tx, order["name"], **options)
            await run_in_threadpool(self.work, order)

    async def pay(self, order: dict[str, Any]) -> None:
        async with self.begin() as tx:
            if await self.timers.cancel(tx, order["name"]):
                await self.effect(tx, order["name"], "paid")
            await run_in_threadpool(self.work, order)


shop = AsyncShop(names["timers"])
app.router.lifespan_context = lifespan(shop.receiver, 3)
for name in "work", "credit":
    app.post(f"/xcron/{name}")(callback(shop.receiver)(shop.callbacks[name]))
app.post("/xcron/job")(long_job(shop.receiver)(shop.handle))


@app.post("/{action}")
async def act(action: str, order: dict[str, Any]) -> Response:
    try:
        return Response(await {"create": shop.create, "place": shop.place, "pay": shop.pay}[action](order))
    except Exception as error:
        return Response(str(error), 500)
