"""The pytest fixtures of pairdb. Pytest loads this plugin in every run, so pairdb is imported only on use."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pairdb import Client
    from pairdb.testing import Cluster


@pytest.fixture(scope="session")
def pairdb_shared_cluster() -> Iterator[Cluster]:
    """The cluster of the session, without a reset. Tests can keep apart with `new_tenant`."""
    from pairdb.testing import Cluster

    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def pairdb_cluster(pairdb_shared_cluster: Cluster) -> Cluster:
    """A real cluster without keys or faults."""
    pairdb_shared_cluster.reset()
    return pairdb_shared_cluster


@pytest.fixture
def pairdb_client(pairdb_cluster: Cluster) -> Iterator[Client]:
    """A blocking client of `pairdb_cluster`."""
    with pairdb_cluster.client() as client:
        yield client
