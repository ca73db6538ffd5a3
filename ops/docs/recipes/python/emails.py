"""A unique e-mail address: a key reserves each address, and is named by a keyed hash instead of the address."""

import hmac

from pairdb import Client, Transaction, make_key


def set_email(db: Client, secret: bytes, user_id: str, email: str) -> bool:
    """Give a user an address, or return False if another user has it. After an error, the call can be repeated."""

    def run(tx: Transaction) -> bool:
        owner = tx.get(_owner_key(secret, email))
        if owner and owner.text != user_id:
            return False
        delete_email(tx, secret, user_id)
        tx.put(_owner_key(secret, email), user_id)
        tx.put(make_key("email", user_id), email)
        return True

    return db.transact(run)


def delete_email(tx: Transaction, secret: bytes, user_id: str) -> None:
    """Free a user's address. Call this in the transaction that deletes the user."""
    if old := tx.get(make_key("email", user_id)):
        tx.delete(_owner_key(secret, old.text))
        tx.delete(old.key)


def find_user(db: Client, secret: bytes, email: str) -> str | None:
    """Return the id of the user who has an address, or None."""
    owner = db.get(_owner_key(secret, email))
    return owner.text if owner else None


def _owner_key(secret: bytes, email: str) -> str:
    return make_key("user-by-email", hmac.new(secret, email.lower().encode(), "sha256").hexdigest())
