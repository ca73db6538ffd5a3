import asyncio
from datetime import timedelta

from pairdb import Client, Entry, Stat
from pairdb.testing import Cluster


def test_all_reads_have_the_time_of_the_write(db: Client, cluster: Cluster, tenant: str) -> None:
    async def gathered() -> list[Entry | None]:
        async with cluster.async_client(tenant=tenant) as client:
            return await asyncio.gather(*[client.get("k") for _ in range(20)])

    db.put("k", "v", ttl=3600)
    reads: list[Entry | Stat | None] = [db.get("k"), db.stat("k"), db.get_many(["k"])["k"]]
    reads += [*db.range(metadata=True), *db.range(atomic=True), *asyncio.run(gathered())]
    for found in reads:
        assert found
        assert found.expires_at
        assert found.updated_at == found.expires_at - timedelta(hours=1)
