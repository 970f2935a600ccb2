"""A user's program for `mypy --strict`, which fails if a line with `type: ignore` has no error."""

from ringmaster_client import AsyncClient, Client

ring = Client(["localhost:8081"], timeout=5)
length: int = ring.update("a", len, default=[])
Client(cafile="ca.crt")  # type: ignore[call-arg]
value = ring.get("a").value  # type: ignore[union-attr]


async def lead(ring: AsyncClient) -> int:
    await ring.get(7)  # type: ignore[arg-type]
    async with ring.live_map("a") as live, ring.lock("leader", ttl=30) as lock:
        entries = await ring.get_many(["a"])
        return lock.fence + len(live) + len(entries) + len([key async for key, _ in ring.items("a")])
