"""A FastAPI site."""

import asyncio
import logging
import os
from contextlib import asynccontextmanager

from fastapi import FastAPI
from ringmaster_client import AsyncClient, RingError

ring = AsyncClient()


async def lead(state):
    while True:
        try:
            async with ring.lock("leader", ttl=4) as state.leadership:
                await state.leadership.wait_lost()
        except RingError as error:
            logging.warning("%s", error)
            await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(app):
    async with ring:
        app.state.config, app.state.leadership = await ring.live_map("site."), None
        candidate = asyncio.create_task(lead(app.state))
        yield
        candidate.cancel()


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def page():
    read, leadership = await ring.get("site.colour"), app.state.leadership
    fence = leadership.fence if leadership and leadership.held() else None
    return {"pid": os.getpid(), "config": dict(app.state.config), "read": read.value, "fence": fence}
