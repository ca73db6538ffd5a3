"""A secondary index: the entry of each user changes in the same transaction as the user."""

from typing import TypedDict

from pairdb import Client, Transaction


class User(TypedDict):
    name: str
    city: str


def save_user(db: Client, user_id: str, user: User) -> None:
    """Create or replace a user. After an error, the call can be repeated."""

    def save(tx: Transaction) -> None:
        _unindex(tx, user_id)
        tx.put(f"user/{user_id}", user)
        tx.put(_city_prefix(user["city"]) + user_id, "")

    db.transact(save)


def delete_user(db: Client, user_id: str) -> None:
    """Delete a user. After an error, the call can be repeated."""

    def delete(tx: Transaction) -> None:
        _unindex(tx, user_id)
        tx.delete(f"user/{user_id}")

    db.transact(delete)


def users_in(db: Client, city: str) -> dict[str, User]:
    """Return the users of a city by their ids."""
    prefix = _city_prefix(city)
    entries = db.get_many([f"user/{key.removeprefix(prefix)}" for key in db.keys(prefix)])
    users = {key.removeprefix("user/"): entry.json() for key, entry in entries.items()}
    # A user may have moved since the listing.
    return {user_id: user for user_id, user in users.items() if user["city"] == city}


def _unindex(tx: Transaction, user_id: str) -> None:
    if old := tx.get(f"user/{user_id}"):
        tx.delete(_city_prefix(old.json()["city"]) + user_id)


def _city_prefix(city: str) -> str:
    """Escape slashes, so that the prefix of "Biel" does not match "Biel/Bienne"."""
    return "user-by-city/" + city.replace("%", "%25").replace("/", "%2F") + "/"
