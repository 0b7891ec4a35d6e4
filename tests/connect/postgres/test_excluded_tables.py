"""PostgreSQL 19's FOR ALL TABLES EXCEPT, imitated by the row that it adds to pg_publication_rel."""

import pytest

from rafka.connect import FatalError
from rafka.connect.connectors.postgres import publication
from tests.connect.postgres.server import started
from tests.connect.services import MARKS
from tests.connect.support import unique

pytestmark = MARKS


def test_a_table_that_the_publication_excludes_is_refused(database, monkeypatch):
    included, excluded, name = database.table(count=1), database.table(count=1), unique()
    database.run(f"CREATE PUBLICATION {name} FOR ALL TABLES")
    exclusion = f"""SELECT '{excluded}'::regclass::oid, '{{"oid": "1", "prexcept": true}}'::jsonb"""
    monkeypatch.setattr(publication, "MEMBERS", f"{publication.MEMBERS} UNION ALL {exclusion}")
    assert len(started(database.source(included, publication=name)).records) == 1
    with pytest.raises(FatalError, match=f"excludes {excluded}"):
        started(database.source(excluded, publication=name))
