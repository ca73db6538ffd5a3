"""Idempotent payments: a record of each payment commits together with the balances."""

from pairdb import Client, Get, IfAbsent, Increment, OutOfBounds, Put


def pay(db: Client, payment_id: str, payer: str, payee: str, cents: int) -> str:
    """Make a payment once for each id, and return "paid" or "declined". Every repetition returns the same status.

    After a PairDBError, call again with the same id.
    """
    if cents <= 0:
        raise ValueError(f"the amount is {cents} cents, want more than 0")
    key, payment = f"payment/{payment_id}", {"payer": payer, "payee": payee, "cents": cents}

    def settle(status: str, *steps: Increment) -> str:
        """Store the status and run the steps, unless the payment has a record. Return the stored status."""
        write = Put(key, {**payment, "status": status})
        result = db.commit(compare=[IfAbsent(key)], then=[*steps, write], otherwise=[Get(key)])
        if result.matched:
            return status
        assert result.results[0] is not None
        record = result.results[0].json()
        if any(record[field] != value for field, value in payment.items()):
            raise ValueError(f"the id {payment_id!r} belongs to another payment")
        return str(record["status"])

    try:
        return settle("paid", Increment(f"balance/{payer}", -cents, min=0), Increment(f"balance/{payee}", cents))
    except OutOfBounds:
        # Without a record of the refusal, a delayed attempt could still pay after the next deposit.
        return settle("declined")
