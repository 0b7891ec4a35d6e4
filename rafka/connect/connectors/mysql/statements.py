"""Works out how a statement in the binary log affects rows.

Statements such as TRUNCATE, DROP, RENAME and ALTER are logged as text, without the rows that they change. This is
no SQL parser: it looks only at keywords and names. `alterations.py` decides what an ALTER has done to the columns.

A write that a trigger or a view passes on to another database goes unnoticed.
"""

import re
from collections.abc import Sequence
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
MODIFIERS = {"LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK", "IGNORE", "INTO"}
"""The words that may stand between the verb of a write and its table."""
NO_FUNCTIONS = {
    "(", ",", "AND", "AS", "BETWEEN", "BY", "EXISTS", "FROM", "IN", "INDEX", "JOIN", "NOT", "ON", "OR", "SELECT",
    "USING", "VALUE", "VALUES", "WHERE",
    "AVG", "BIT_XOR", "CAST", "COALESCE", "CONCAT", "CONCAT_WS", "CONV", "CONVERT", "COUNT", "CRC32", "HEX", "IF",
    "IFNULL", "ISNULL", "LENGTH", "LOWER", "LPAD", "MAX", "MD5", "MIN", "NOW", "ROUND", "SHA1", "SUBSTRING", "SUM",
    "UNIX_TIMESTAMP", "UPPER",
}  # fmt: skip
"""Tokens that do not call a stored function when a parenthesis follows: keywords, and common built-in functions."""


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
    """For a row change that was logged as a statement: the databases that it may have written to."""
    cleared: Sequence[TableName] = ()
    """The tables that have no rows at all afterwards, because they were truncated or created."""
    removed_columns: frozenset[str] = frozenset()
    """The names, in lower case, that an ALTER TABLE takes away from their columns."""
    is_creation: bool = False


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
        if self.words[at + 1] == ".":
            return self.names[at], self.names[at + 2]
        return self.database, self.names[at]

    def tables_after(self, *markers: str) -> list[TableName]:
        return [self.table(index + 1) for index, word in enumerate(self.words) if word in markers]

    def has(self, firsts: Sequence[str], second: str) -> bool:
        """Return whether one of the words `firsts` is directly followed by `second`."""
        return any(
            word in firsts and following == second
            for word, following in zip(self.words, self.words[1:], strict=False)
        )


def savepoint_of(text: str) -> str:
    """Return the name in SAVEPOINT or ROLLBACK TO. It is in lower case, since the server ignores its case."""
    return _unquoted(TOKEN.findall(text)[-1]).lower()


def effects_of(database: str, text: str, *, folds_case: bool) -> StatementEffects:
    """Return the effects of a statement whose default database is `database`.

    `folds_case` says whether the server stores table names in lower case.
    """
    statement = _Words(database, text, folds_case=folds_case)
    verb, *rest = statement.words
    if verb in WRITES:
        return StatementEffects(written=_written_databases(statement))
    if verb == "TRUNCATE":
        truncated = [statement.table(2 if rest[0] == "TABLE" else 1)]
        return StatementEffects(emptied=truncated, cleared=truncated)
    if verb == "DROP" and rest[0] in ("DATABASE", "SCHEMA"):
        return StatementEffects(dropped_database=statement.names[statement.name_at(2)])
    if verb == "DROP" and rest[0] in TABLE:
        return StatementEffects(emptied=statement.tables_after(*TABLE, ","))
    if verb == "RENAME" and rest[0] in TABLE:
        return StatementEffects(
            emptied=statement.tables_after(*TABLE, ","), filled=statement.tables_after("TO")
        )
    if verb in ("CREATE", "DROP") and "INDEX" in rest[:4] and "ON" in rest and "TABLE" not in rest[:3]:
        # A unique index can be the key of a table that has no primary key.
        return StatementEffects(altered=statement.tables_after("ON")[:1])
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
        cleared=[] if statement.has(["NOT"], "EXISTS") else [table],
        is_creation=True,
    )


def _written_databases(statement: _Words) -> frozenset[str]:
    """Return the databases that an INSERT, UPDATE or similar statement may have written to.

    If it plainly writes to one table, that is the table's database. Otherwise it is the default database and every
    word, as also if the statement may call a stored function, which can write anywhere.
    """
    words = statement.words
    verb = words[0]
    start = 1
    while words[start] in MODIFIERS or (verb, words[start]) == ("DELETE", "FROM"):
        start += 1
    end = start + (3 if words[start + 1] == "." else 1)
    has_one_target = (
        verb in ("INSERT", "REPLACE")
        or (verb, words[end]) == ("UPDATE", "SET")
        or (verb == "DELETE" and words[end] in ("WHERE", "ORDER", "LIMIT", ""))
    )
    if has_one_target and not _may_call_stored_function(words, end):
        return frozenset([statement.table(start)[0]])
    return frozenset([statement.database, *statement.names])


def _may_call_stored_function(words: list[str], start: int) -> bool:
    for index in range(start, len(words) - 1):
        is_string = words[index].startswith("'")
        if is_string or words[index + 1] != "(":
            continue
        is_qualified = words[index - 1] == "."
        if is_qualified or words[index] not in NO_FUNCTIONS:
            return True
    return False


def _altered(statement: _Words, table: TableName, others: list[TableName]) -> StatementEffects:
    words = statement.words
    for index, word in enumerate(words):
        if word == "RENAME" and words[index + 1] not in ("COLUMN", "INDEX", "KEY"):
            name_index = index + 2 if words[index + 1] in ("TO", "AS") else index + 1
            return StatementEffects(emptied=[table], filled=[statement.table(name_index)])
    if statement.has(["EXCHANGE"], "PARTITION"):
        return StatementEffects(emptied=[table, *others], filled=[table, *others])
    if statement.has(["CONVERT"], "PARTITION"):
        return StatementEffects(emptied=[table], filled=others, altered=[table])
    if statement.has(["CONVERT"], "TABLE"):
        return StatementEffects(emptied=others, filled=[table])
    is_emptied = statement.has(["DROP", "TRUNCATE", "DISCARD"], "PARTITION") or statement.has(
        ["DISCARD"], "TABLESPACE"
    )
    is_filled = statement.has(["IMPORT"], "TABLESPACE") or statement.has(["IMPORT"], "PARTITION")
    # ALTER IGNORE TABLE deletes the rows that would violate a new unique key.
    return StatementEffects(
        emptied=[table] if is_emptied or "IGNORE" in words[:3] else [],
        filled=[table] if is_filled else [],
        altered=[table],
        removed_columns=_removed_columns(statement),
    )


def _removed_columns(statement: _Words) -> frozenset[str]:
    """Return the names after DROP and RENAME COLUMN, and those that CHANGE replaces by others."""
    words = statement.words
    names = [name.lower() for name in statement.names]
    removed = set()
    for index, word in enumerate(words):
        if word not in ("DROP", "RENAME", "CHANGE"):
            continue
        at = statement.name_at(index + 2 if words[index + 1] == "COLUMN" else index + 1)
        if word != "CHANGE" or names[at] != names[at + 1]:
            removed.add(names[at])
    return frozenset(removed)
