"""Works out how a statement in the binary log affects rows.

Statements such as TRUNCATE, DROP, RENAME and ALTER are logged as text, without the rows that they change. This is
no SQL parser: it looks only at keywords and table names.
"""

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple, TypeAlias

TableName: TypeAlias = tuple[str, str]
"""A database and a table in it."""
TOKEN = re.compile(
    r"/\*M?!\d*|/\*.*?\*/|(?:--\s|#)[^\n]*"
    r"""|('(?:[^'\\]|\\.)*+'|`(?:[^`]|``)*+`|"(?:[^"]|"")*+"|[\w$\x80-\uffff]+|[.,(])""",
    re.DOTALL,
)
"""Matches a token in its group, or a comment with an empty group. The content of a versioned comment is code."""
WRITES = {"INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD", "SELECT", "WITH", "DO", "CALL"}
FILLERS = {"IF", "NOT", "EXISTS"}
TABLE = ("TABLE", "TABLES")
CLAUSES = {"ADD", "ALTER", "CHANGE", "DROP", "MODIFY", "RENAME"}
NO_COLUMNS = {"CHECK", "CONSTRAINT", "FOREIGN", "FULLTEXT", "INDEX", "KEY", "PARTITION", "SPATIAL", "UNIQUE"}
"""The words after ADD that show that the clause adds something other than a column."""
EXACT_TYPES = {"ENUM", "SET", "VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT"}
"""A strict server rounds nothing when it converts a column to one of these."""


class StatementEffects(NamedTuple):
    """What a statement has done that the log's row events do not show."""

    emptied: Sequence[TableName] = ()
    """The tables that have lost rows."""
    filled: Sequence[TableName] = ()
    """The tables that have gained rows."""
    altered: Sequence[TableName] = ()
    """The tables whose definitions were created or changed."""
    dropped_database: str = ""
    written: frozenset[str] = frozenset()
    """For a row change that was logged as a statement: the default database, and each word that may name another."""
    changes_rows: bool = False
    """Whether the rows of the altered table may now differ from their last changes."""
    changes_key: bool = False


def _unquoted(token: str) -> str:
    return token[1:-1].replace(2 * token[0], token[0]) if token[0] in '`"' else token


class _Words:
    """A tokenized statement.

    `words` has the tokens in upper case with their quotes, so that a quoted name never equals a keyword. `names`
    has the same tokens as identifiers. Both end with empty strings, so that looking ahead needs no bounds checks.
    """

    def __init__(self, database: str, text: str, *, folds_case: bool) -> None:
        tokens = list(filter(None, TOKEN.findall(text)))
        # MariaDB's SET STATEMENT variable = value FOR is only a prefix of the real statement.
        if [token.upper() for token in tokens[:2]] == ["SET", "STATEMENT"]:
            tokens = tokens[[token.upper() for token in tokens].index("FOR") + 1 :]
        self.words = [token.upper() for token in tokens] + [""] * 3
        self.names = [_unquoted(token.lower() if folds_case else token) for token in tokens] + [""] * 3
        self.database = database.lower() if folds_case else database

    def name_at(self, at: int) -> int:
        """Return the index of the name that begins at `at`, after skipping IF [NOT] EXISTS."""
        while self.words[at] in FILLERS:
            at += 1
        return at

    def table(self, at: int) -> TableName:
        at = self.name_at(at)
        return (
            (self.names[at], self.names[at + 2])
            if self.words[at + 1] == "."
            else (self.database, self.names[at])
        )

    def tables_after(self, *markers: str) -> list[TableName]:
        return [self.table(index + 1) for index, word in enumerate(self.words) if word in markers]

    def has(self, firsts: Sequence[str], second: str) -> bool:
        """Return whether one of the words `firsts` is directly followed by `second`."""
        return any(
            word in firsts and following == second
            for word, following in zip(self.words, self.words[1:], strict=False)
        )


def effects_of(database: str, text: str, *, folds_case: bool) -> StatementEffects:
    """Return the effects of a statement whose default database is `database`.

    `folds_case` says whether the server stores table names in lower case.
    """
    statement = _Words(database, text, folds_case=folds_case)
    verb, *rest = statement.words
    if verb in WRITES:
        return StatementEffects(written=frozenset([statement.database, *statement.names]))
    if verb == "TRUNCATE":
        name_index = 2 if rest[0] == "TABLE" else 1
        return StatementEffects(emptied=[statement.table(name_index)])
    if verb == "DROP" and rest[0] in ("DATABASE", "SCHEMA"):
        return StatementEffects(dropped_database=statement.names[statement.name_at(2)])
    if verb == "DROP" and rest[0] in TABLE:
        return StatementEffects(emptied=statement.tables_after(*TABLE, ","))
    if verb == "RENAME" and rest[0] in TABLE:
        return StatementEffects(statement.tables_after(*TABLE, ","), statement.tables_after("TO"))
    if verb not in ("ALTER", "CREATE") or "TABLE" not in rest[:3] or "TEMPORARY" in rest[:3]:
        return StatementEffects()
    table, *others = statement.tables_after("TABLE")
    if verb == "ALTER":
        return _altered(statement, table, others)
    is_replacement = rest[0] == "OR"  # CREATE OR REPLACE TABLE
    return StatementEffects(
        emptied=[table] if is_replacement else [],
        filled=[table] if "SELECT" in rest else [],
        altered=[table],
    )


def _altered(statement: _Words, table: TableName, others: list[TableName]) -> StatementEffects:
    words = statement.words
    for index, word in enumerate(words):
        if word == "RENAME" and words[index + 1] not in ("COLUMN", "INDEX", "KEY"):
            name_index = index + 2 if words[index + 1] in ("TO", "AS") else index + 1
            return StatementEffects(emptied=[table], filled=[statement.table(name_index)])
    if statement.has(["EXCHANGE"], "PARTITION"):
        return StatementEffects([table, *others], [table, *others])
    if statement.has(["CONVERT"], "PARTITION"):
        return StatementEffects([table], others)
    if statement.has(["CONVERT"], "TABLE"):
        return StatementEffects(others, [table])
    is_emptied = statement.has(["DROP", "TRUNCATE", "DISCARD"], "PARTITION") or statement.has(
        ["DISCARD"], "TABLESPACE"
    )
    is_filled = statement.has(["IMPORT"], "TABLESPACE") or statement.has(["IMPORT"], "PARTITION")
    starts = [index for index, word in enumerate(words) if word in CLAUSES]
    clauses = [words[start:end] for start, end in pairwise([*starts, len(words)])]
    # ALTER IGNORE TABLE deletes the rows that would violate a new unique key.
    return StatementEffects(
        emptied=[table] if is_emptied or "IGNORE" in words[:3] else [],
        filled=[table] if is_filled else [],
        altered=[table],
        changes_rows=any(map(_changes_rows, clauses)),
        changes_key=statement.has(["PRIMARY"], "KEY"),
    )


def _changes_rows(clause: list[str]) -> bool:
    """Whether a clause of ALTER TABLE fills, renames or converts a column."""
    if clause[:2] == ["RENAME", "COLUMN"]:
        return True
    verb, *words = [word for word in clause if word not in ("COLUMN", "IF", "EXISTS")] + [""] * 3
    if verb == "CHANGE":
        return words[0].strip("`") != words[1].strip("`") or words[2] not in EXACT_TYPES
    if verb == "MODIFY":
        return words[1] not in EXACT_TYPES
    is_column = verb == "ADD" and words[0] not in NO_COLUMNS
    return is_column and any(
        word in ("AS", "AUTO_INCREMENT", "SERIAL")
        or (word, following) == ("NOT", "NULL")
        or (word == "DEFAULT" and following != "NULL")
        for word, following in pairwise(words)
    )
