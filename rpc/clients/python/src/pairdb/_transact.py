"""Optimistic transactions: a function runs again until nothing that it has read has changed."""

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import replace
from time import monotonic

from ._arguments import check
from ._codec import encode
from ._commit import (
    CommitResult,
    Comparison,
    Delete,
    Get,
    GetRange,
    IfAbsent,
    IfLease,
    IfRangeVersion,
    IfVersion,
    Increment,
    Patch,
    Put,
    Range,
    RangeResult,
    Step,
    commit,
)
from ._driver import T
from ._entry import Duration, Entry
from ._errors import (
    ConditionNotMet,
    Contention,
    Forbidden,
    InvalidRequest,
    LeaseLost,
    NotANumber,
    OutOfBounds,
    PairDBError,
)
from ._help import internal
from ._interruptions import raise_if_interruption
from ._keys import read
from ._patch import Deltas, Edits, Removals
from ._session import Session, backoff, slack
from ._where import Where

# How many runs may find that a range is too large to be read beside its writers. Each downloads the range again.
_MAX_OVERTAKEN = 3
_RANGE_TOO_LARGE = (
    "the values of the range exceed the 4 MiB that can be read at one moment, and keep changing; "
    "want a narrower range or a limit"
)


class AsyncTransaction:
    """One run of the function of `transact`. Do not use it after the function has returned."""

    @internal
    def __init__(self, session: Session, due: float, idempotent: bool | None) -> None:
        self._session, self._due, self._idempotent = session, due, idempotent
        self._read: dict[str, Entry | None] = {}
        self._changed: dict[str, Entry | None] = {}
        self._computed: dict[str, Increment | Patch] = {}  # The changed keys whose values only the commit knows.
        self._scanned: dict[Range, list[Entry]] = {}
        self._compare: list[Comparison] = []
        self._steps: list[Step] = []
        self._failure: PairDBError | None = None
        self._ended = False
        self._overtaken = False  # A value that a range's response had no room for has changed before it was fetched.
        self._busy = ""  # The key or range whose comparison has failed, in words, if the coordinator has told.

    async def get(self, key: str) -> Entry | None:
        """Return the entry of a key, or None. The result includes the changes of this transaction."""
        check([("key", key)])
        if key in self._computed:
            raise self._unknown_value(key)
        if key in self._changed:
            return self._changed[key]
        listed = self._read.get(key)
        if key not in self._read or (listed and listed._value is None):
            found = self._read[key] = await self._guard(read(self._session, key, "quorum", self._due))
            if not (found and listed and found.version == listed.version):  # A range covers its listed versions.
                self._compare.append(IfVersion(key, found.version) if found else IfAbsent(key))
                if listed:  # The run cannot commit, so fetching the rest of the range would be in vain.
                    self._overtaken = True
                    self._failure = InvalidRequest(_RANGE_TOO_LARGE, "not_applied")
                    raise self._failure
        return self._read[key]

    async def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Return the entries of those keys that have a value, as `get` of each would, but with one request.

        Values beyond the 4 MiB of one response are fetched separately. A transaction has at most 2,500 keys.
        """
        check([("keys", keys)])
        wanted = list(keys)
        check(("key", key) for key in wanted)
        if computed := next((key for key in wanted if key in self._computed), None):
            raise self._unknown_value(computed)

        unread = [key for key in dict.fromkeys(wanted) if key not in self._read and key not in self._changed]
        if unread:
            await self._read_together(unread)
        return {key: entry for key in wanted if (entry := await self.get(key))}

    async def _read_together(self, keys: list[str]) -> None:
        done = await self._guard(self._request([], [Get(key) for key in keys]))
        for key, found in zip(keys, done.results, strict=True):
            omitted = found is not None and found._value is None  # `get` fetches such a value, with its own version.
            if not omitted and key not in self._read:  # Another task of the function may have read the key meanwhile.
                self._read[key] = found
                self._compare.append(IfVersion(key, found.version) if found else IfAbsent(key))

    async def range(
        self, prefix: str = "", *, start: str = "", end: str = "", reverse: bool = False, limit: int | None = None
    ) -> list[Entry]:
        """Return the entries of a Range, including the changes of this transaction.

        The transaction commits only if no key has entered, left or changed in the listed part of the range.
        Values beyond the 4 MiB of one response are fetched separately. If they have changed by then in three runs,
        `transact` raises InvalidRequest.
        """
        wanted = Range(prefix, start=start, end=end, reverse=reverse, limit=limit)
        if limit == 0:
            return []
        if computed := next(filter(wanted._covers, self._computed), None):
            raise self._unknown_value(computed)
        own = {key: entry for key, entry in self._changed.items() if wanted._covers(key)}
        stored = await self._scan(replace(wanted, limit=limit and limit + list(own.values()).count(None)))
        keys = [key for key in own.keys() | {entry.key for entry in stored} if own.get(key, True)]
        return [entry for key in sorted(keys, reverse=reverse)[:limit] if (entry := await self.get(key))]

    def require_lease(self, name: str, token: int) -> Coroutine[object, None, None]:
        """Commit only while the lease has this fencing token. Otherwise this call and `transact` raise LeaseLost."""
        held = IfLease(name, token)
        self._compare.append(held)  # A forgotten await must not drop the condition.

        async def verify() -> None:
            if not (await self._guard(self._request([held], []))).matched:
                self._failure = LeaseLost(f"the lease {name!r} does not have the fencing token {token}", "not_applied")
                raise self._failure

        return verify()

    async def _scan(self, keys: Range) -> list[Entry]:
        if keys not in self._scanned:
            (found,) = (await self._guard(self._request([], [GetRange(keys)]))).results
            assert isinstance(found, RangeResult)
            self._compare.append(IfRangeVersion(keys, found.version))
            self._scanned[keys] = found.entries
            for entry in found.entries:
                self._read.setdefault(entry.key, entry)
        return self._scanned[keys]

    async def _guard(self, reading: Awaitable[T]) -> T:
        try:
            return await reading
        except PairDBError as error:
            error.outcome, self._failure = "not_applied", error  # Catching the error does not allow a commit.
            raise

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

    def increment(
        self,
        key: str,
        delta: int = 1,
        *,
        initial: int = 0,
        min: int | None = None,
        max: int | None = None,
        ttl: Duration | None = None,
    ) -> None:
        """Add to a number at the commit. The key is not read, so its other writers cause no conflict.

        If the increment fails, `transact` raises OutOfBounds or NotANumber, and changes nothing.
        The sum is unknown until the commit, so a later `get` or `range` of the key raises InvalidRequest.
        """
        step = Increment(key, delta, initial=initial, min=min, max=max, ttl=ttl)
        check(vars(step).items())
        self._change(step, None)

    def patch(
        self,
        key: str,
        *,
        where: Where | None = None,
        set: Edits | None = None,
        remove: Removals | None = None,
        add: Deltas | None = None,
        append: Edits | None = None,
        initial: Edits | None = None,
    ) -> None:
        """Change some fields of a JSON object at the commit. The key is not read, so other writers cause no conflict.

        If the patch fails, `transact` raises what the client's `patch` would, changes nothing, and makes no other run.
        The new value is unknown until the commit, so a later `get` or `range` of the key raises InvalidRequest.
        """
        self._change(Patch(key, where=where, set=set, remove=remove, add=add, append=append, initial=initial), None)

    def _unknown_value(self, key: str) -> PairDBError:
        """End the transaction, and return its error."""
        change = "patch" if isinstance(self._computed[key], Patch) else "increment"
        text = f"{key!r} is read after its {change}, want the read first: the commit computes the value"
        self._failure = InvalidRequest(text)
        return self._failure

    def _change(self, step: Put | Delete | Increment | Patch, entry: Entry | None) -> None:
        if self._ended:
            error: PairDBError = InvalidRequest("the transaction's function has returned, so the change would be lost")
            error.outcome = None  # The transaction may have committed by now.
            raise error
        self._steps.append(step)
        self._changed[step.key] = entry
        if isinstance(step, Increment | Patch):
            self._computed[step.key] = step
        else:
            self._computed.pop(step.key, None)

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
        except (ConditionNotMet, OutOfBounds, NotANumber) as error:  # The caller does not know the steps' indexes.
            step = None if error.step is None else steps[error.step]
            if isinstance(step, Increment | Patch):
                error.key = step.key
            if isinstance(step, Increment):  # The text about a patch has the key already.
                error.args = (f"key {step.key!r}: {error.args[0]}",)
            raise

    async def _send(self, steps: list[Step]) -> bool:
        if not steps and len(self._compare) <= 1:
            return True
        done = await self._request(self._compare, steps)
        if done._failed_comparison is not None:
            self._busy = _subject(self._compare[done._failed_comparison])
        return done.matched

    async def _request(self, compare: list[Comparison], steps: list[Step]) -> CommitResult:
        left = max(self._due - monotonic(), 1e-9)  # A late commit fails as a timeout, not as a wrong argument.
        return await commit(self._session, compare=compare, then=steps, idempotent=self._idempotent, timeout=left)


def _subject(comparison: Comparison) -> str:
    """Return the words for what a run has read. A lease has none, because it is lost and not busy."""
    match comparison:
        case IfVersion() | IfAbsent():
            return f"the key {comparison.key!r}"
        case IfRangeVersion() if comparison.range.prefix:
            return f"the keys with the prefix {comparison.range.prefix!r}"
    return ""


class _Turn:
    """A call's place in the queue for a key. It waits only for its predecessor, so a lost turn delays others once."""

    def __init__(self, session: Session) -> None:
        local = session.local
        self._tenant = session.tenant_id
        self._turns = local.turns
        self._ended = local.driver.event()
        self.key = ""
        """The key, once the call has joined a queue."""

    def must_queue(self, key: str) -> bool:
        return not self.key and (self._tenant, key) in self._turns

    async def wait(self, key: str, due: float) -> None:
        self.key = key
        predecessor = self._turns.get((self._tenant, key))
        self._turns[self._tenant, key] = self._ended
        if predecessor:
            await predecessor.wait_until(due)

    def end(self) -> None:
        self._ended.set()
        if self._turns.get((self._tenant, self.key)) is self._ended:
            self._turns.pop((self._tenant, self.key), None)


async def transact(
    session: Session,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    *,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> T:
    """Run a function as a transaction, and return its result.

    The changes take effect together, and only if nothing that the function has read has changed since. Otherwise
    the function runs again, so it must have no other effects. An exception discards the changes, and propagates
    only if the reads were consistent. One that a signal's handler raises, or that is no Exception, always propagates.
    Raises Contention if others keep changing the keys until the timeout.
    """
    due = session.due(timeout)
    turn = _Turn(session)
    try:
        try:
            return await _run_until_committed(session, function, idempotent, due, turn)
        finally:
            turn.end()
    finally:
        turn.end()  # After an interruption of the first one, the next call would wait for half of its time.


async def _run_until_committed(
    session: Session,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    idempotent: bool | None,
    due: float,
    turn: _Turn,
) -> T:
    last_start, conflicts = due - 2 * slack(due), 0
    overtaken = 0
    busy = "the keys"
    while True:
        began = monotonic()
        tx = AsyncTransaction(session, due, idempotent)
        try:
            result = await function(tx)
        except Exception as error:
            raise_if_interruption(error)  # A time limit strikes only once, so another run would commit after it.
            if await tx._commit([]):
                raise
        else:
            if not turn.must_queue(_contended_key(tx)) and await tx._commit(tx._steps):
                return result
        conflicts += 1
        busy = tx._busy or busy
        overtaken += tx._overtaken
        if overtaken == _MAX_OVERTAKEN:
            raise InvalidRequest(_RANGE_TOO_LARGE, "not_applied")
        if not turn.key and (key := _contended_key(tx)):
            # Only one of the calls that read a version can commit, so the calls of this client take turns.
            # A turn only saves work, and a call that has waited for half of its time goes on without one.
            await turn.wait(key, (monotonic() + last_start) / 2)
        else:
            now = monotonic()
            await session.driver.sleep(_conflict_pause(conflicts, now - began, last_start - now))
        if monotonic() >= last_start:
            raise Contention(f"others kept changing {busy}", "not_applied")


def _conflict_pause(conflicts: int, run: float, left: float) -> float:
    """Return the pause after a conflict with another client, from the duration of the failed run and the time left.

    A pause much shorter than the runs of all rivals together would only add runs that fail.
    The pause shrinks towards the deadline, so that the call that has waited longest tries most often.
    """
    longest = max(0.1, min(16 * run, left / 16))
    return min(backoff(conflicts, max(run, 0.001), longest), left)


def _contended_key(tx: AsyncTransaction) -> str:
    prefixes = (r.prefix for r in tx._scanned if any(map(r._covers, tx._changed)))
    return next(prefixes, "") or min(tx._read.keys() & tx._changed.keys(), default="")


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
