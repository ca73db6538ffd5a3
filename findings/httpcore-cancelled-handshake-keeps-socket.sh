#!/bin/bash
# httpcore 1.0.9 with anyio 4.14.2: a request that is cancelled during the TLS handshake leaves its socket open, even
# after the pool is closed. A request that is cancelled while it waits for the response closes its socket.
# Seen: "http closed" and "https open".
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
micromamba create -q -y -p "$work/python" -c conda-forge python=3.10 httpcore=1.0.9 anyio=4.14.2 >/dev/null
seen=$("$work/python/bin/python3" - <<'PYTHON'
import asyncio, gc, httpcore

async def cancel(scheme):
    arrived, closed = asyncio.Event(), asyncio.Event()

    async def listen(reader, writer):
        while await reader.read(65536):
            arrived.set()
        closed.set()

    server = await asyncio.start_server(listen, "127.0.0.1", 0)
    async with httpcore.AsyncConnectionPool() as pool:
        call = asyncio.create_task(pool.request("GET", f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}/"))
        await arrived.wait()
        call.cancel()
        await asyncio.wait([call])
    await asyncio.wait([asyncio.create_task(closed.wait())], timeout=2)
    print(scheme, "closed" if closed.is_set() else "open")
    asyncio.get_running_loop().set_exception_handler(lambda *_: None)

gc.disable()  # Only the garbage collector would close the socket.
asyncio.run(cancel("http"))
asyncio.run(cancel("https"))
PYTHON
)
echo "$seen"
[ "$seen" = $'http closed\nhttps open' ]
