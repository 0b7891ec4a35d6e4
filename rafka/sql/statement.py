"""What a query asks for, read from DuckDB's syntax tree: its tables, its columns, and whether it works row by row."""

import json
import re
from collections.abc import Iterator
from functools import cached_property
from typing import Any

import duckdb

from rafka.core.errors import RafkaError
from rafka.sql.equivalents import advice_for
from rafka.sql.exact import EXACT_MACROS, expand_exact_call, expand_interval_sum, is_exact_call, named
from rafka.sql.postgres_functions import TO_CHAR_MACRO, expand_postgres_call, is_postgres_call

_HYPHENATED = re.compile(r"\b(?:from|join)\s+([\w.]+-[\w.-]+)", re.IGNORECASE)
_EMPTY_SELECT = re.compile(rb"\bexists\s*\(\s*select\s+(?=from\b)", re.IGNORECASE)
LATEST = re.compile(r"latest\((.+)\)")
"""Matches the table name that replaces a call `latest(topic)` in the syntax tree."""
CHANGES = re.compile(r"changes\((.+)\)")
"""The same for `changes(topic)`."""
WATERMARK = "watermark"
OWN_PREFIX = "duckdb"
"""A call such as `duckdb.stddev(x)` means DuckDB's function, whatever the database's of that name does."""
_TRANSLATED = frozenset({"/", "avg", "mean", "@>", "<@"})
MACROS = f"CREATE MACRO {WATERMARK}(event_time) AS 'infinity'::TIMESTAMP; {EXACT_MACROS}; {TO_CHAR_MACRO}"
"""What each database needs to run Rafka's own functions. Once all records have been read, every window is complete."""
_NESTED_FUNCTION = re.compile(r"unnest|len$|length$|list_|array_|struct_", re.IGNORECASE)
_INTERVAL_SUM = "argument types 'sum(INTERVAL)'"
_CALL = re.compile(r'(\w+)"?\(')


def nodes_of(tree: Any) -> Iterator[dict[str, Any]]:
    """Yield the nodes of a syntax tree, each before those inside it."""
    if isinstance(tree, dict):
        yield tree
        tree = list(tree.values())
    if isinstance(tree, list):
        for branch in tree:
            yield from nodes_of(branch)


def table_node(name: str, alias: str = "") -> dict[str, Any]:
    """Return the node for a table in a FROM clause."""
    return {
        "type": "BASE_TABLE", "alias": alias, "sample": None, "table_name": name, "column_name_alias": [],
        "qualified_name": {"path": [name]},
    }  # fmt: skip


def query_text(database: duckdb.DuckDBPyConnection, node: dict[str, Any]) -> str:
    """Return the SQL of a query's node."""
    tree = json.dumps({"error": False, "statements": [{"node": node}]})
    return str(database.execute("SELECT json_deserialize_sql(?)", [tree]).fetchall()[0][0])


def topic_in(table: str) -> str:
    """Return the name of a table without any `latest()` or `changes()` around it."""
    call = LATEST.fullmatch(table) or CHANGES.fullmatch(table)
    return call[1] if call else table


def _name_topic_call(call: dict[str, Any]) -> None:
    """Replace a call of `latest` or `changes` in the syntax tree with a table of a name such as `latest(topic)`."""
    function = call["function"]["function_name"].lower()
    match call["function"]["arguments"]:
        case [{"expression": {"column_names": [topic]} | {"literal": {"text": topic}}}]:
            table = table_node(f"{function}({topic})", call["alias"] or topic)
            kept = {name: call[name] for name in ("sample", "column_name_alias")}
            call.clear()
            call.update(table | kept)
        case _:
            raise RafkaError(
                f'{function}() takes one topic, as in {function}(users) or {function}("users-eu")'
            )


def _without_end(text: str) -> str:
    """Return one statement without its semicolons, which DuckDB leaves in a subquery when a comment follows."""
    data = bytearray(text.encode())
    for position, _ in duckdb.tokenize(text):
        if data[position : position + 1] == b";":
            data[position : position + 1] = b" "
    return data.decode()


def _with_select_lists(text: str) -> str:
    """Return a statement with `SELECT 1 FROM` in place of PostgreSQL's `EXISTS (SELECT FROM`."""
    data = text.encode()
    if not _EMPTY_SELECT.search(data):
        return text
    starts = {position for position, _ in duckdb.tokenize(text)}
    return _EMPTY_SELECT.sub(lambda match: match[0] + b"1 " * (match.start() in starts), data).decode()


class SqlStatement:
    """A parsed query. Any other kind of statement is refused with a RafkaError."""

    def __init__(self, database: duckdb.DuckDBPyConnection, text: str) -> None:
        self._database = database
        text = _with_select_lists(text)
        ((serialized,),) = database.execute("SELECT json_serialize_sql(?)", [text]).fetchall()
        tree = json.loads(serialized)
        if tree["error"]:
            self._explain_refusal(text)
        if tree["error"] or len(tree["statements"]) != 1:
            raise RafkaError(
                "give one SELECT, DESCRIBE or SUMMARIZE, or a statement on views as `rafka sql --help` shows; "
                "a PIVOT needs its values listed with IN"
            )
        self.written_text = self.text = _without_end(text)
        self.root = tree["statements"][0]["node"]
        calls = [node for node in nodes_of(self.root) if node.get("type") == "TABLE_FUNCTION"]
        topic_calls = [
            node
            for node in calls
            if node["function"].get("function_name", "").lower() in ("latest", "changes")
        ]
        for call in topic_calls:
            _name_topic_call(call)
        own_calls = [node for node in nodes_of(self.root) if is_exact_call(node) or is_postgres_call(node)]
        self._name_items(own_calls)
        for call in reversed(own_calls):
            (expand_exact_call if is_exact_call(call) else expand_postgres_call)(call, self._parse_expression)
        jsonb_types = [node for node in nodes_of(self.root) if node.get("type_name", "").lower() == "jsonb"]
        for node in jsonb_types:
            node.update(type_name="JSON", qualified_name={"path": ["JSON"]})
        has_changed = topic_calls or own_calls or jsonb_types
        if has_changed or not self.text:
            self.text = query_text(database, self.root)
        self._nodes = list(nodes_of(self.root))
        if any(node.get("show_type") == "SHOW_SPECIAL" for node in self._nodes):
            raise RafkaError("the tables are the topics, which `rafka topic list` shows")
        self.tables = list(dict.fromkeys(self._tables(self.root, frozenset())))
        """The tables that the query reads and does not define itself, each as the parts of its name."""
        self.columns = {name.lower() for node in self._nodes for name in node.get("column_names", ())}
        """The column names that the query mentions, in lower case."""

    def bind(self) -> duckdb.DuckDBPyRelation:
        """Bind the query to its tables. If it sums intervals, `root` and `text` change. Raises duckdb.Error."""
        try:
            return self._database.sql(self.text)
        except duckdb.BinderException as error:
            if _INTERVAL_SUM not in str(error):
                raise
        sums = [node for node in nodes_of(self.root) if node.get("function_name", "").lower() == "sum"]
        # Only binding tells an argument's type. So each sum is tried alone, with `min` standing in for the others.
        for call in sums:
            call.update(named("min"))
        interval_sums = [call for call in sums if not call["distinct"] and self._fails_as_sum(call)]
        for call in sums:
            call.update(named("sum"))
        self._name_items(interval_sums)
        for call in reversed(interval_sums):
            expand_interval_sum(call, self._parse_expression)
        self.text = query_text(self._database, self.root)
        return self._database.sql(self.text)

    def _fails_as_sum(self, call: dict[str, Any]) -> bool:
        call.update(named("sum"))
        text = query_text(self._database, self.root)
        call.update(named("min"))
        try:
            self._database.sql(text)
        except duckdb.BinderException as error:
            return _INTERVAL_SUM in str(error)
        return False

    def _name_items(self, calls: list[dict[str, Any]]) -> None:
        """Name the result columns that are one of the calls after its function, and not after its expansion."""
        for node in nodes_of(self.root):
            for item in node.get("select_list", ()):
                if any(item is call for call in calls):
                    item["alias"] = item["alias"] or item["function_name"].lower()

    def _parse_expression(self, text: str) -> dict[str, Any]:
        ((serialized,),) = self._database.execute(
            "SELECT json_serialize_sql(?)", [f"SELECT {text}"]
        ).fetchall()
        node: dict[str, Any] = json.loads(serialized)["statements"][0]["node"]["select_list"][0]
        return node

    def _explain_refusal(self, text: str) -> None:
        try:
            self._database.extract_statements(text)
        except duckdb.Error as error:
            match = _HYPHENATED.search(text)
            hint = f'\nWrite the topic in double quotes: "{match[1]}"' if match else ""
            raise RafkaError(f"{error}{hint or advice_for(error)}") from None

    def _tables(self, tree: Any, defined: frozenset[str]) -> Iterator[tuple[str, ...]]:
        """Yield the parts of each table's name, except for the CTEs in `defined`. A CTE is not in scope in its own
        definition.
        """
        if isinstance(tree, list):
            for branch in tree:
                yield from self._tables(branch, defined)
        elif isinstance(tree, dict):
            if tree.get("type") == "BASE_TABLE":
                path = tuple(tree["qualified_name"]["path"])
                if len(path) > 1 or path[0].lower() not in defined:
                    yield path
            if tree.get("type") == "RECURSIVE_CTE_NODE":
                defined |= {tree["cte_name"].lower()}
            for cte in tree.get("cte_map", {}).get("map", ()):
                yield from self._tables(cte["value"], defined)
                defined |= {cte["key"].lower()}
            yield from self._tables([child for name, child in tree.items() if name != "cte_map"], defined)

    @cached_property
    def may_need_translation(self) -> bool:
        """Whether `views/dialect` could rewrite the query even if no table comes from a database or has a key."""
        return any(
            node.get("function_name", "").lower() in _TRANSLATED
            or node.get("schema", "").lower() == OWN_PREFIX
            for node in self._nodes
        )

    @cached_property
    def reads_only_named_columns(self) -> bool:
        """Whether `columns` surely has all that the query reads. A star, a position or a whole row reads others."""
        tables = [node for node in self._nodes if node.get("type") == "BASE_TABLE"]
        table_names = {name.lower() for node in tables for name in (node["table_name"], node["alias"])}
        return (
            not any(node["column_name_alias"] for node in tables)
            and not any(
                node.get("class") in ("STAR", "POSITIONAL_REFERENCE")
                or node.get("type") in ("SHOW_REF", "PIVOT", "TABLE_FUNCTION")
                or node.get("ref_type") == "NATURAL"
                or node.get("using_columns")
                or (
                    "function_name" in node and node.get("schema") not in (None, "", "main")
                )  # as in name.upper()
                or any(name.lower() in table_names for name in node.get("column_names", ())[-1:])
                for node in self._nodes
            )
        )

    @property
    def has_group_by(self) -> bool:
        return any(node.get("group_expressions") for node in self._nodes)

    @cached_property
    def navigated(self) -> set[str]:
        """The names, in lower case, that the query reaches into as structs or lists, as `doc` in `doc.total`."""
        names = {name for node in self._nodes for name in node.get("column_names", ())[:-1]}
        for node in self._nodes:
            is_extraction = node.get("type") in ("ARRAY_EXTRACT", "ARRAY_SLICE", "STRUCT_EXTRACT")
            if is_extraction or _NESTED_FUNCTION.match(node.get("function_name", "")):
                names.update(name for inner in nodes_of(node) for name in inner.get("column_names", ()))
        return {name.lower() for name in names}

    @cached_property
    def limit(self) -> int | None:
        """The number after the query's LIMIT, if that is all that follows its WHERE."""
        match self.root["modifiers"]:
            case [{"limit_type": "ROW_COUNT", "offset": None, "limit": {"literal": {"text": str(count)}}}]:
                return int(count) if count.isdecimal() else None
            case _:
                return None

    @cached_property
    def is_filter(self) -> bool:
        """Whether the query reads one table and treats each record on its own, without aggregates, windows or
        sorting.
        """
        root = self.root
        if (
            root["type"] != "SELECT_NODE"
            or root["from_table"]["type"] != "BASE_TABLE"
            or root["cte_map"]["map"]
            or LATEST.fullmatch(root["from_table"]["table_name"])
        ):
            return False
        clauses = (
            root.get(name) for name in ("group_expressions", "group_sets", "having", "qualify", "sample")
        )
        if any(clauses) or root["from_table"]["sample"] or root["aggregate_handling"] != "STANDARD_HANDLING":
            return False
        if root["modifiers"] and self.limit is None:
            return False
        if any(node.get("class") in ("WINDOW", "SUBQUERY") for node in self._nodes):
            return False
        called = {node["function_name"].lower() for node in self._nodes if "function_name" in node}
        return not called or called.isdisjoint(self.aggregates)

    @cached_property
    def aggregates(self) -> set[str]:
        """The names of the aggregate functions, and of the macros that call one."""
        rows = self._database.execute(
            "SELECT function_name, macro_definition FROM duckdb_functions() "
            "WHERE function_type IN ('aggregate', 'macro')"
        ).fetchall()
        names = {name for name, definition in rows if definition is None}
        macros = [(name, set(_CALL.findall(definition))) for name, definition in rows if definition]
        # Add the macros that call an aggregate, then those that call such a macro, and so on.
        while more := {name for name, calls in macros if calls & names} - names:
            names |= more
        return names
