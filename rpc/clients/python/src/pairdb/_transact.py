"""Optimistic transactions: a function runs again until nothing that it has read has changed."""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from time import monotonic

from ._arguments import check
from ._codec import encode
from ._commit import Comparison, Delete, IfAbsent, IfVersion, Put, Step, commit
from ._driver import T
from ._entry import Duration, Entry
from ._errors import Contention, Forbidden, InvalidRequest, PairDBError
from ._keys import read
from ._session import Session, backoff, reserve


class AsyncTransaction:
    """One run of the function of `transact`. Do not use it after the function has returned."""

    def __init__(self, session: Session, due: float, idempotent: bool | None) -> None:
        self._session, self._due, self._idempotent = session, due, idempotent
        self._read: dict[str, Entry | None] = {}
        self._changed: dict[str, Entry | None] = {}
        self._steps: list[Step] = []
        self._failure: PairDBError | None = None
        self._ended = False

    async def get(self, key: str) -> Entry | None:
        """Return the entry of a key, or None. The result includes the changes of this transaction."""
        check([("key", key)])
        if key in self._changed:
            return self._changed[key]
        if key not in self._read:
            try:
                self._read.setdefault(key, await read(self._session, key, "quorum", self._due))
            except PairDBError as error:
                error.outcome, self._failure = "not_applied", error  # Catching the error does not allow a commit.
                raise
        return self._read[key]

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> None:
        """Write a value at the commit. Without `ttl`, a key that the transaction has used keeps its expiry time."""
        if (old := self._changed.get(key, self._read.get(key))) and old.type != "string":
            raise InvalidRequest(f"{key!r} is a {old.type}, which the write would replace with a string")
        data, used = encode(self._session.codec, value), key in self._read or key in self._changed
        step = Put(key, data, ttl=ttl, keep_ttl=used and ttl is None)
        self._change(step, Entry(key, data, _codec=self._session.codec))

    def delete(self, key: str) -> None:
        """Delete a key at the commit."""
        self._change(Delete(key), None)

    def _change(self, step: Step, entry: Entry | None) -> None:
        if self._ended:
            raise InvalidRequest("the function of the transaction has returned, so the change would be lost")
        self._steps.append(step)
        self._changed[step.key] = entry

    async def _commit(self, steps: list[Step]) -> bool:
        """Run the steps if everything that was read is still current, and report whether it was."""
        self._ended = True
        try:
            if self._failure is not None:
                raise self._failure
            return await self._send(steps)
        except (InvalidRequest, Forbidden) as error:  # The function may have computed a key from mixed reads.
            if error.outcome == "in_doubt" or await self._send([]):
                raise
            return False

    async def _send(self, steps: list[Step]) -> bool:
        compare: list[Comparison] = [IfVersion(k, e.version) if e else IfAbsent(k) for k, e in self._read.items()]
        if not steps and len(compare) <= 1:
            return True
        left = max(self._due - monotonic(), 1e-9)  # A late commit fails as a timeout, not as a wrong argument.
        done = await commit(self._session, compare=compare, then=steps, idempotent=self._idempotent, timeout=left)
        return done.matched


async def transact(
    session: Session,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    *,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> T:
    """Run a function as a transaction, and return its result.

    The changes take effect together, and only if no key that the function has read has changed since. Otherwise
    the function runs again, so it must have no other effects. An exception discards the changes, and propagates
    only if the reads were consistent. Raises Contention if others keep changing the keys until the timeout.
    """
    due = session.due(timeout)
    last_start, conflicts, queued = due - 2 * reserve(due), 0, False
    with ExitStack() as turn:
        while True:
            tx = AsyncTransaction(session, due, idempotent)
            try:
                result = await function(tx)
            except Exception:
                if await tx._commit([]):
                    raise
            else:
                must_queue = not queued and _contended_key(tx) in session.local.turns
                if not must_queue and await tx._commit(tx._steps):
                    return result
            conflicts += 1
            if not queued and (key := _contended_key(tx)):
                # Only one of the calls that read a version can commit, so the calls of this client take turns.
                # A turn only saves work, and a call that has waited for half of its time goes on without one.
                queued, semaphore = True, session.local.turns.setdefault(key, session.driver.semaphore(1))
                if await semaphore.take((monotonic() + last_start) / 2):
                    turn.callback(semaphore.release)
            else:
                await session.driver.sleep(backoff(conflicts, 0.001, 0.1))
            if monotonic() >= last_start:
                raise Contention("others kept changing the keys", "not_applied")


def _contended_key(tx: AsyncTransaction) -> str:
    return min(tx._read.keys() & tx._changed.keys(), default="")


async def update(
    session: Session,
    key: str,
    function: Callable[[Entry | None], T],
    *,
    ttl: Duration | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> T:
    """Replace the value of a key with `function(entry)`, at most once, and return the new value.

    The entry is None if the key is absent. The function runs again if the key has changed meanwhile, so it must
    have no other effects. Raise an exception to leave the key alone. Without `ttl`, the expiry time is kept.
    """

    async def change(tx: AsyncTransaction) -> T:
        value = function(await tx.get(key))
        tx.put(key, value, ttl=ttl)
        return value

    return await transact(session, change, idempotent=idempotent, timeout=timeout)
