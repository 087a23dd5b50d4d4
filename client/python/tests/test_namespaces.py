"""`namespaces` of both clients, on a real node and on one in memory."""

import asyncio

from keeper_bed import LONG_MS
from tenure import Client, NamespaceCount, aio


def test_it_counts_leases_and_markers_over_several_pages(socket_path, ns, wire):
    names = [f"{ns}-{number:02}" for number in range(66)]

    async def fill_and_list():
        async with aio.Client(socket_path, deadline_ms=30_000) as client:
            await asyncio.gather(*(client.claim("a", ttl_ms=LONG_MS, namespace=name)
                                   for name in reversed(names)))
            await client.claim_many(["b", "c"], ttl_ms=LONG_MS, destroy=True, namespace=names[0])
            await client.release("a", namespace=names[1])
            return await client.namespaces()

    expected = [NamespaceCount(names[0], 1, 2), *(NamespaceCount(name, 1, 0) for name in names[2:])]
    with Client(socket_path) as client:
        for rows in (asyncio.run(fill_and_list()), client.namespaces(stale=True)):
            assert [row for row in rows if row.namespace.startswith(ns)] == expected
    page = wire.ask("namespaces", after=ns)
    assert len(page["namespaces"]) == 64 and page["more"]
