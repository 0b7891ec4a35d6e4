"""Rewrites a query so that DuckDB computes what the query's database would, and finds what cannot be rewritten.

For example, over a table from PostgreSQL:

    SELECT round(total / 2, 2) FROM orders ORDER BY paid DESC LIMIT 3
    SELECT round(exact_divide(total, 2, 16), 2) FROM orders ORDER BY paid DESC NULLS FIRST LIMIT 3

A continuous query stores its translation as the query that runs, so a later release cannot change its meaning.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import attrs

from rafka.client.views import SourceSchemas, ViewSource
from rafka.core.errors import RafkaError
from rafka.formats.column_traits import TableTraits, Traits
from rafka.formats.shown_text import printable_lines
from rafka.sql.statement import SqlStatement
from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.dialect.queries import DialectCheck
from rafka.sql.views.dialect.values import DialectFindings, DialectRefusal
from rafka.sql.views.duckdb_tree import NO_TABLE, query_from_json
from rafka.sql.views.nodes import Expression, Select, Star, SyntaxNode, rewritten
from rafka.sql.views.syntax import output_name


class TranslatedQuery(NamedTuple):
    text: str | None
    """The rewritten query, or None if nothing had to be rewritten."""
    refusals: list[DialectRefusal]
    database: str | None
    column_traits: list[Traits]
    relies_on_keys: bool
    """Whether the query is valid only as long as its tables keep their keys."""

    def result_traits(self, names: Sequence[str]) -> TableTraits | None:
        """Return the traits of the result, whose columns are called `names`."""
        if self.database is None:
            return None
        named = zip(names, self.column_traits, strict=True) if len(names) == len(self.column_traits) else ()
        return TableTraits(self.database, {name: traits for name, traits in named if traits})

    def check(self) -> None:
        """Raise RafkaError if the query has an expression with two meanings."""
        if self.refusals:
            raise RafkaError(printable_lines("\n".join(map(str, self.refusals))))


def translate(
    sql: SqlBinder,
    statement: SqlStatement,
    sources: Mapping[str, ViewSource],
    schemas: Mapping[str, SourceSchemas],
    *,
    is_continuous: bool,
) -> TranslatedQuery:
    """Translate a query whose `sources` exist in the binder's database. The query need not be valid."""
    root = query_from_json(statement.root)
    check = DialectCheck(sql, statement.written_text, sources, schemas, is_continuous=is_continuous)
    traits = check.run(root)
    findings = check.findings
    text = None
    if findings.repairs:
        text = sql.query_text(rewritten(root, SyntaxNode, _Repairer(sql, findings).repaired))
    return TranslatedQuery(
        text, list(findings.refusals.values()), check.database, traits, check.relies_on_keys
    )


@attrs.frozen
class _Repairer:
    sql: SqlBinder
    findings: DialectFindings

    def repaired(self, node: SyntaxNode) -> SyntaxNode | None:
        """Return a node with its repairs, after those of its children, or None if it needs nothing itself."""
        repairs = self.findings.repairs.get(node, {})
        if not repairs and not isinstance(node, Select):
            return None
        copy = rewritten(node, SyntaxNode, lambda child: None if child is node else self.repaired(child))
        for repair in repairs.values():
            copy = repair(self.sql, copy)
        if isinstance(node, Expression) and isinstance(copy, Expression):
            return copy.with_alias(node.alias)
        if isinstance(node, Select) and isinstance(copy, Select):
            return attrs.evolve(copy, items=list(map(self._named, node.items, copy.items)))
        return copy

    def _named(self, written: Expression, item: Expression) -> Expression:
        """Return an item of a select list with the name that DuckDB would give to the `written` one."""
        if item.alias or isinstance(written, Star) or self.sql.text(item) == self.sql.text(written):
            return item
        text = self.sql.query_text(Select(items=[written], table=NO_TABLE)).removeprefix("SELECT ")
        return item.with_alias(output_name(written) or text)
