"""What a user's type checker must infer and refuse. mypy checks this file, and fails on an unneeded `ignore`."""

from collections.abc import AsyncIterator, Iterator
from datetime import date, timedelta
from typing import assert_type

import xcron
from xcron.types import Callback, Task


def blocking(client: xcron.Client, callback: Callback, holidays: list[date]) -> None:
    assert_type(client.create_task(schedule={"after": timedelta(minutes=30)}, callback=callback)["id"], str)
    assert_type(client.list_tasks(health="failing"), Iterator[Task])
    client.put_calendar("bank", holidays=holidays)
    client.put_task("copy", schedule=client.get_task("a")["schedule"], callback=callback, if_absent=True)

    client.create_task(callback=callback)  # type: ignore[call-arg]
    client.create_task(schedule={"afer": "1s"}, callback=callback)  # type: ignore[typeddict-unknown-key]
    client.list_tasks(health="fine")  # type: ignore[arg-type]
    xcron.Receiver(None)  # type: ignore[arg-type]


async def with_asyncio(client: xcron.AsyncClient) -> None:
    assert_type(await client.get_task("a"), Task)
    assert_type(client.list_tasks(), AsyncIterator[Task])
    await client.touch_task("a", after=30)  # type: ignore[arg-type]
