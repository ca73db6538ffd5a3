"""A secondary index: the entry of each user changes in the same transaction as the user."""

from typing import TypedDict

from pairdb import Client, Transaction, key_prefix, make_key, split_key


class User(TypedDict):
    name: str
    city: str


def save_user(db: Client, user_id: str, user: User) -> None:
    """Create or replace a user. After an error, the call can be repeated."""

    def save(tx: Transaction) -> None:
        _unindex(tx, user_id)
        tx.put(make_key("user", user_id), user)
        tx.put(make_key("user-by-city", user["city"], user_id), "")

    db.transact(save)


def delete_user(db: Client, user_id: str) -> None:
    """Delete a user. After an error, the call can be repeated."""

    def delete(tx: Transaction) -> None:
        _unindex(tx, user_id)
        tx.delete(make_key("user", user_id))

    db.transact(delete)


def users_in(db: Client, city: str) -> dict[str, User]:
    """Return the users of a city by their ids."""
    ids = [split_key(key)[-1] for key in db.keys(key_prefix("user-by-city", city))]
    entries = db.get_many([make_key("user", user_id) for user_id in ids])
    users = {str(split_key(key)[-1]): entry.json() for key, entry in entries.items()}
    # A user may have moved since the listing.
    return {user_id: user for user_id, user in users.items() if user["city"] == city}


def _unindex(tx: Transaction, user_id: str) -> None:
    if old := tx.get(make_key("user", user_id)):
        tx.delete(make_key("user-by-city", old.json()["city"], user_id))
