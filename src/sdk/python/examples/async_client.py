"""Pauses many tasks with the asyncio client. Lists fetch their pages as needed."""

import asyncio

import xcron


async def pause_prices() -> None:
    async with xcron.AsyncClient() as client:
        async for task in client.list_tasks(id_prefix="price-", status="pending"):
            await client.pause_task(task["id"], note="stocktaking")


asyncio.run(pause_prices())
