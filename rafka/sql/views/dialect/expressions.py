"""Decides for one operation of an expression whether the database would compute it differently.

It also derives the traits of the operation's result from those of its operands. For example, `lower(name)` keeps the
collation of `name`, and `coalesce(total, 0)` is never NULL.

"The database" is the PostgreSQL or MySQL server that the query's tables come from, and DuckDB runs the query. A *trait*
is a fact about a value that its SQL type does not show: see `Trait` for those of columns, and `Derived` for those that
arise in a query.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from rafka.common.formats.column_traits import MYSQL, POSTGRES, Parameter, Trait
from rafka.sql.conversions import SEES_PADDING
from rafka.sql.declared import scale_of
from rafka.sql.exact import PLACES_MAX
from rafka.sql.statement import OWN_PREFIX
from rafka.sql.views.dialect import repairs
from rafka.sql.views.dialect.comparisons import COLLATION_TRAITS, ComparisonCheck, is_local_time, traits_of
from rafka.sql.views.dialect.differences import NO_DATABASE, Difference
from rafka.sql.views.dialect.functions import is_uncompared
from rafka.sql.views.dialect.values import Derived, DialectFindings, SqlValue, too_coarse
from rafka.sql.views.dialect.zones import CALENDAR, INSTANT, UTC, ZONELESS_PARTS, SessionZone
from rafka.sql.views.duckdb_tree import duckdb_type_of
from rafka.sql.views.nodes import (
    Between,
    BinaryComparison,
    Cast,
    Collate,
    Constant,
    Expression,
    FunctionCall,
    NamedCall,
    SortOrder,
    TypeName,
    WindowCall,
    find_all,
    rewritten,
)


def _names(text: str) -> frozenset[str]:
    return frozenset(text.split())


_EXTREMES = _names("min max greatest least")
_ARG_EXTREMES = _names("arg_min arg_max argmin argmax min_by max_by")
_FIRST_COPIED = _ARG_EXTREMES | _names(
    "nullif first last any_value mode lag lead first_value last_value nth_value list array_agg unnest array_extract"
)
"""The functions that return their first argument, or a list or an element of it."""
_ALL_COPIED = _EXTREMES | _names("coalesce ifnull list_value array_constructor")
"""The functions that return one of their arguments, or a list of them."""
_OF_ONE_TYPE = _names("if lag lead % mod")
"""The other operations that convert their decimal operands to one type."""
_COUNTS = _names("count count_star row_number rank dense_rank ntile")
_LENGTHS = _names("length char_length character_length strpos position instr abs")
_ARITHMETIC = _names("+ - * / // % mod sum avg mean")
_ROUNDING = _names("round floor ceil ceiling trunc")
_CONCATENATING = _names("|| concat concat_ws string_agg")
_LISTING = _names("list array_agg string_agg")
_NEVER_NULL = _COUNTS | _names("is_null is_not_null list_value array_constructor")
_KEEP_REQUIRED = _ARITHMETIC | _ROUNDING | _EXTREMES | _LENGTHS | _names(
    "|| concat lower upper trim ltrim rtrim left right substr substring replace strip_accents date_trunc date_part"
    " time_bucket timezone year month day hour not row __exact_quotient"
)  # fmt: skip
"""The operations that return NULL only for NULL. A row counts as NULL if one of its fields is."""
_FLOAT_FUNCTIONS = _names(
    "sqrt power pow ^ ** exp ln log log10 stddev stddev_samp stddev_pop variance var_samp var_pop"
)
_LIKE = _names("~~ !~~ ~~* !~~*")
"""DuckDB's names for LIKE, NOT LIKE, ILIKE and NOT ILIKE."""
_SEARCHES = _names("~~ !~~ like_escape not_like_escape strpos position instr regexp_matches starts_with")
_CASE_MAPPING = _names("lower upper ~~* !~~*")
_OTHER_IN_MYSQL = {
    "length": Difference.BYTE_LENGTH,
    **dict.fromkeys(("dayofweek", "weekday", "week"), Difference.WEEK),
    **dict.fromkeys(("||", "^"), Difference.OPERATOR),
    **dict.fromkeys(("stddev", "variance"), Difference.DEVIATION),
    "regexp_replace": Difference.FIRST_MATCH,
}
_RESPELLED_TYPE = re.compile(r"DOUBLE|FLOAT|INTERVAL|JSON|TIME.* ZONE|.*\]|STRUCT.*")
"""The types whose values DuckDB may turn into another text than the database does."""
_NUMBER_TRAITS = {Trait.BIGINT, Derived.QUOTIENT, Derived.NUMERIC, Trait.RESPELLED}
QUOTIENT_PLACES = 16
_PRODUCT_PLACES_MAX = 26
"""The most places that leave a product twelve digits before the point."""
_MYSQL_MORE_PLACES = 4
"""How many places MySQL shows of a quotient beyond those of the dividend. It computes with more."""
_ESCAPING = {
    "~~": "{0} LIKE {1} ESCAPE '\\'",
    "!~~": "{0} NOT LIKE {1} ESCAPE '\\'",
    "~~*": "{0} ILIKE {1} ESCAPE '\\'",
    "!~~*": "{0} NOT ILIKE {1} ESCAPE '\\'",
}
_ASCII_PAIR = repairs.ASCII_LOWER, repairs.ASCII_LOWER.replace("{0}", "{1}")
_ASCII_ONLY = {
    "lower": repairs.ASCII_LOWER,
    "upper": repairs.ASCII_UPPER,
    "~~*": _ESCAPING["~~"].format(*_ASCII_PAIR),
    "!~~*": _ESCAPING["!~~"].format(*_ASCII_PAIR),
}


def operation_of(node: Expression) -> str:
    """Return the name of a function, or of an operator that DuckDB does not parse as one, such as "coalesce"."""
    if isinstance(node, NamedCall):
        return node.name
    return duckdb_type_of(node).removeprefix("OPERATOR_").lower()


def operands_of(node: Expression) -> list[Expression]:
    """Return the expressions directly inside a node, apart from the type of a cast."""
    operands = []

    def collect(child: Expression) -> Expression | None:
        if child is node:
            return None
        if not isinstance(child, TypeName):
            operands.append(child)
        return child

    rewritten(node, Expression, collect)
    return operands


def _arguments_among(node: Expression, parts: Iterable[Expression]) -> list[Expression]:
    """Return a node's children without those in a call's FILTER, ORDER BY and OVER."""
    if isinstance(node, FunctionCall | WindowCall):
        return [argument.expression for argument in node.written_arguments]
    return list(parts)


class ExpressionCheck:
    """Checks the operations of one query. `text` is the query as the user wrote it.

    With `is_default_collated`, a text that is not computed from a text column is taken to have a collation. `zone`
    is the time zone of the database's sessions, or None if it is unknown.
    """

    def __init__(
        self,
        findings: DialectFindings,
        text: str,
        zone: str | None,
        *,
        is_default_collated: bool,
        is_continuous: bool,
    ) -> None:
        self._is_continuous = is_continuous
        self._findings = findings
        self._comparisons = ComparisonCheck(findings, is_continuous=is_continuous)
        self._is_in_utc = zone == UTC
        self.zone = SessionZone(findings, zone) if zone and zone != UTC else None
        self._is_default_collated = is_default_collated
        # DuckDB parses SIMILAR TO as regexp_full_match, and both FLOAT and REAL as one type.
        self._has_similar_to = bool(re.search(r"\bsimilar\s+to\b", text, re.IGNORECASE))
        self._has_float_type = bool(re.search(r"(::|\bas\s)\s*float\b", text, re.IGNORECASE))
        self._has_real_type = bool(re.search(r"(::|\bas\s)\s*(real|float4|float\s*\()", text, re.IGNORECASE))
        # It also parses the operator ~ as regexp_matches.
        self._calls_regexp_matches = bool(re.search(r"(?<!\.)\bregexp_matches\b", text, re.IGNORECASE))
        self._rounded: set[Expression] = set()
        """The first arguments of `round`."""
        self.items: set[Expression] = set()
        """The items of the select lists."""
        self._repaired: set[Expression] = set()
        """The calls inside `replace(…, 'ẞ', …)`. That is the remedy for SHARP_S, which is then not reported."""
        self.filters: set[Expression] = set()
        """The conditions for which NULL has the same effect as false."""

    def enter(self, node: Expression) -> None:
        """Look at a node before its children are checked."""
        match node:
            case FunctionCall(name="replace", arguments=[call, Constant(text="ẞ"), _]):
                self._repaired.add(call)
            case FunctionCall(name="round", arguments=[number, *_]):
                self._rounded.add(number)
            case _ if node in self.filters and operation_of(node) in ("conjunction_and", "conjunction_or"):
                self.filters.update(operands_of(node))
            case _:
                pass

    def check(self, node: Expression, result: SqlValue, parts: Mapping[Expression, SqlValue]) -> SqlValue:
        """Report a node's differences, and return its `result` with traits. `parts` has the node's children."""
        parts = self._with_wide_floats(node, parts)
        result = self._with_all_places(node, result, parts)
        if self.zone is None:
            return self._check(node, result, parts)
        if not parts:
            return self.zone.clock(node, self._check(node, result, parts))
        value = self._check(node, result, self.zone.localized(node, operation_of(node), parts))
        # The column `_time` is no value of the database, and stays in UTC.
        instants = [part for part in parts.values() if part.type_name == INSTANT]
        is_own_time = instants and Derived.ZONED not in traits_of(instants)
        return (
            value.with_traits(value.traits | {Derived.ZONED})
            if value.type_name == INSTANT and not is_own_time
            else value
        )

    def _with_all_places(
        self, node: Expression, result: SqlValue, parts: Mapping[Expression, SqlValue]
    ) -> SqlValue:
        """Repair an operation that gives its decimal operands one type, and return its result with that type."""
        name = operation_of(node)
        if name == "case_expr":
            operands = _outcomes_of(node)
        elif name not in _ALL_COPIED | _OF_ONE_TYPE:
            return result
        else:
            operands = _arguments_among(node, parts)
        coarse, kind = too_coarse([parts[operand] for operand in operands])
        for index in coarse:
            self._findings.rewrite(Difference.FEWER_PLACES, operands[index], repairs.cast_to(kind))
        return result.with_type(kind + "[]" * result.type_name.endswith("[]")) if coarse else result

    def _with_wide_floats(
        self, node: Expression, parts: Mapping[Expression, SqlValue]
    ) -> Mapping[Expression, SqlValue]:
        """Repair the 4-byte floats that the database widens to 8 bytes, as it does beside any other kind of number."""
        operands = _arguments_among(node, parts)
        narrow = [part for part in operands if Trait.FLOAT32 in parts[part].traits]
        if not narrow or any(parts[part].type_name != "DOUBLE" for part in narrow):
            return parts
        name = operation_of(node)
        has_two_sides = isinstance(node, BinaryComparison) or name in ("+", "-", "*", "/")
        is_mixed = (
            has_two_sides
            and len(narrow) < len(parts)
            and all(value.literal is None for value in parts.values())
        )
        is_average = name == "avg" and len(operands) == 1
        if not (is_mixed or is_average):
            return parts
        self._findings.rewrite(Difference.FLOAT32, narrow[0], repairs.wrapped("{}::REAL::DOUBLE"))
        wide = parts[narrow[0]]
        return {**parts, narrow[0]: wide.with_traits(wide.traits - {Trait.FLOAT32})}

    def _check(self, node: Expression, result: SqlValue, parts: Mapping[Expression, SqlValue]) -> SqlValue:
        operands = list(parts.values())
        match node:
            case Constant():
                is_natural = node.kind == "INTEGER" and not node.text.startswith("-")
                traits = {Trait.REQUIRED: node.kind != "NULL_LITERAL", Derived.NATURAL: is_natural}
                return result.with_traits([trait for trait, applies in traits.items() if applies])
            case Collate():
                if node.other_fields["collation"].upper() in ("C", "POSIX"):  # DuckDB's own order
                    self._findings.rewrite(Collate, node, repairs.without_collation)
                return result.with_traits(operands[0].traits | {Derived.OWN_COLLATION})
            case Cast():
                return self._cast(node, result, parts[node.value])
            case BinaryComparison() | Between():
                is_order = isinstance(node, Between) or node.operator in ("<", "<=", ">", ">=")
                if is_order:
                    self._comparisons.order(node, parts)
                else:
                    self._comparisons.equate(node, parts)
                if is_order or (isinstance(node, BinaryComparison) and "DISTINCT" not in node.operator):
                    self._check_rows(node, operands, is_equality=getattr(node, "operator", "") == "=")
                return result.with_traits(_required_if_all(operands))
            case FunctionCall() | WindowCall():
                operands = [parts[argument.expression] for argument in node.written_arguments]
                self._check_clauses(node, operands, parts)
                if Difference.DECIMAL_PERCENTILE in self._findings.repairs.get(node, ()):
                    return result.with_type("DOUBLE")
            case _:
                pass
        name = operation_of(node)
        if name == "case_expr":
            operands = [parts[outcome] for outcome in _outcomes_of(node)]
            return self._copy_of(node, result, operands, _required_if_all(operands))
        if name in ("compare_in", "compare_not_in"):
            self._check_rows(node, operands, is_equality=name == "compare_in")
            self._comparisons.equate(node, parts)
        elif name in ("min", "max") and len(operands) == 1 and (key := self._comparisons.sort_key(operands)):
            self._findings.rewrite(name, node, repairs.extreme_by(key))
        elif name == "nullif" or name in _EXTREMES:
            self._comparisons.compare(node, operands, is_order=name in _EXTREMES)
        elif name in _ARG_EXTREMES:
            self._comparisons.compare(node, operands[1:2], is_order=True)
        if name in ("@>", "<@") and any(operand.type_name == "JSON" for operand in operands):
            return self._containment(node, result, operands, 0 if name == "@>" else 1)
        if node.other_fields.get("schema", "").lower() == OWN_PREFIX:
            self._findings.rewrite(OWN_PREFIX, node, repairs.renamed(name))
            result = SqlValue(result.sql, repairs.renamed(name)(result.sql, result.sample))
        else:
            self._check_call(node, name, operands)
        return self._result_of(node, name, result, operands)

    def _check_call(self, node: Expression, name: str, operands: Sequence[SqlValue]) -> None:
        differences = list(self._of_call(node, name, operands))
        if Difference.ASCII_CASE in differences and Difference.LIKE_ESCAPE in differences:
            differences.remove(Difference.LIKE_ESCAPE)  # one repair does for both
        for difference in differences:
            if difference is not Difference.SHARP_S or node not in self._repaired:
                self._findings.repair(difference, node, self._repair_of(difference, name, operands))

    def _repair_of(
        self, difference: Difference, name: str, operands: Sequence[SqlValue]
    ) -> repairs.Repair | None:
        match difference:
            case Difference.ROUNDED_FLOAT:
                return repairs.renamed("round_even", 0)
            case Difference.SECONDS:
                places = 6 if _part_of(operands) == "second" else 3
                return repairs.from_operands(
                    f"exact_divide(date_part('microseconds', {{1}}), {10**places}, {places})"
                )
            case Difference.INTERVAL_FRACTION if name == "avg":
                return repairs.interval_average
            case Difference.UNCOMPARED if name == "array_length" and _is_first_dimension(operands):
                return repairs.from_operands("nullif(len({0}), 0)")
            case Difference.NULL_ARGUMENT:
                return repairs.null_for_null
            case Difference.LIKE_ESCAPE:
                return repairs.from_operands(_ESCAPING[name])
            case Difference.ASCII_CASE:
                return repairs.from_operands(_ASCII_ONLY[name])
            case Difference.SHARP_S if (
                POSTGRES not in self._findings.databases
            ):  # there, it depends on the locale
                return repairs.from_operands("replace(upper({0}), 'ẞ', 'ß')")
            case _:
                return None

    def _containment(
        self, node: Expression, result: SqlValue, operands: Sequence[SqlValue], document_index: int
    ) -> SqlValue:
        pattern = operands[1 - document_index].sample
        while isinstance(pattern, Cast):
            pattern = pattern.value
        text = SqlValue(result.sql, pattern).literal
        if text is not None and (repair := repairs.json_containment(document_index, text)):
            self._findings.rewrite("@>", node, repair)
        return result.with_type("BOOLEAN")

    def _check_rows(self, node: Expression, operands: Sequence[SqlValue], *, is_equality: bool) -> None:
        """Check a comparison whose operands may be rows. Where the databases give NULL, DuckDB gives true or false."""
        nullable = [
            operand
            for operand in operands
            if operation_of(operand.sample) == "row" and Trait.REQUIRED not in operand.traits
        ]
        # A row with a NULL equals no row without one.
        if len(nullable) > (1 if is_equality and node in self.filters else 0):
            self._findings.report(Difference.ROW_COMPARISON, node)

    def _check_clauses(
        self,
        call: FunctionCall | WindowCall,
        arguments: Sequence[SqlValue],
        parts: Mapping[Expression, SqlValue],
    ) -> None:
        """Check a call's DISTINCT, PARTITION BY and ORDER BY."""
        orders = call.orders or []
        if isinstance(call, WindowCall):
            orders = [*orders, *(call.argument_orders or [])]
            for partition in call.partitions:
                self._comparisons.group(partition, parts[partition], "PARTITION BY {}")
        elif call.is_distinct and arguments:
            self._comparisons.group(call, arguments[0])
        is_unordered_list = isinstance(call, FunctionCall) and call.name in _LISTING and not orders
        if (
            is_unordered_list
            and arguments
            and self._is_continuous
            and NO_DATABASE not in self._findings.databases
        ):
            self._findings.rewrite(SortOrder, call, repairs.ordered_by_value)
        for order in orders:
            value = parts[order.expression]
            returns_sorted_value = call.name.startswith(("percentile_", "quantile_", "mode"))
            if returns_sorted_value:  # they skip NULLs
                value = value.with_traits(value.traits | {Trait.REQUIRED})
            if call.name.endswith("_cont") and value.is_decimal:
                self._findings.repair(Difference.DECIMAL_PERCENTILE, call, repairs.sorted_as_floats)
            self._comparisons.sort(
                order, value, order.expression, None if returns_sorted_value else order.expression
            )

    def _of_call(self, node: Expression, name: str, operands: Sequence[SqlValue]) -> Iterator[Difference]:
        """Yield the differences of a function or an operator, other than those of comparisons and quotients."""
        traits = traits_of(operands)
        only_passes_on = name in _NEVER_NULL | _FIRST_COPIED | _ALL_COPIED or name.startswith("compare_")
        if not only_passes_on and not traits.isdisjoint((Trait.OPAQUE, Trait.DURATION)):
            yield Difference.OPAQUE
        if Trait.FLOAT32 in traits and name in _ARITHMETIC | _FLOAT_FUNCTIONS:
            yield Difference.FLOAT32
        may_be_fraction = name in ("avg", "/") or (
            name == "*" and not any(value.is_integer for value in operands)
        )
        if may_be_fraction and any(operand.type_name == "INTERVAL" for operand in operands):
            yield Difference.INTERVAL_FRACTION
        if name == "round" and len(operands) == 1 and operands[0].is_float:
            yield Difference.ROUNDED_FLOAT
        if name in ("date_part", "datepart") and _part_of(operands) in ("second", "millisecond"):
            yield Difference.SECONDS
        if Derived.ZONED in traits and name in CALENDAR and _part_of(operands) not in ZONELESS_PARTS:
            yield Difference.TIME_ZONE
        is_written = name != "regexp_matches" or self._calls_regexp_matches
        if isinstance(node, NamedCall) and is_written and is_uncompared(name, self._findings.databases):
            yield Difference.UNCOMPARED
        if name in _OTHER_IN_MYSQL:
            yield _OTHER_IN_MYSQL[name]
        if name == "log" and len(operands) == 1:
            yield Difference.LOGARITHM
        if name in ("concat", "greatest", "least") and not _required_if_all(operands):
            yield Difference.NULL_ARGUMENT
        if name == "regexp_full_match" and self._has_similar_to:
            yield Difference.SIMILAR_TO
        if operands and isinstance(node, NamedCall):
            yield from self._of_text_call(name, operands, traits)

    def _of_text_call(
        self, name: str, operands: Sequence[SqlValue], traits: set[str]
    ) -> Iterator[Difference]:
        text, last = operands[0], operands[-1]
        if name in _CONCATENATING and any(map(_is_respelled, operands)) and not text.type_name.endswith("]"):
            yield Difference.SPELLING
        if name in ("to_json", "json_object", "json_array") and any(map(_is_respelled_in_json, operands)):
            yield Difference.SPELLING
        if name in ("concat", "concat_ws") and any(operand.type_name == "BOOLEAN" for operand in operands):
            yield Difference.BOOLEAN_TEXT
        if name == "format" and "%" in (text.literal or ""):
            yield Difference.FORMAT
        if name == "string_to_array" and operation_of(text.sample) != "nullif":
            yield Difference.EMPTY_SPLIT
        if name in _SEARCHES and not traits.isdisjoint((Trait.FOLDED, Trait.CITEXT)):
            yield Difference.LETTER_CASE
        if name in ("replace", "split_part", "regexp_replace", "translate") and Trait.CITEXT in traits:
            yield Difference.LETTER_CASE
        is_prefix_search = name in _LIKE and bool(re.fullmatch(r"[^_ ]*%", last.literal or ""))
        if name in SEES_PADDING and Derived.UNPADDED in traits and not is_prefix_search:
            yield Difference.PADDING
        if name in _LIKE and (last.literal is None or "\\" in last.literal):
            yield Difference.LIKE_ESCAPE
        if name in _CASE_MAPPING and Trait.ASCII in traits:
            yield Difference.ASCII_CASE
        elif (
            name == "upper"
            and text.literal is None
            and traits.isdisjoint((Trait.UUID, Derived.OWN_COLLATION))
        ):
            yield Difference.SHARP_S
        has_start = name in ("substr", "substring") and len(operands) > 1
        if has_start and Derived.NATURAL not in operands[1].traits:
            yield Difference.NEGATIVE_START

    def _result_of(
        self, node: Expression, name: str, result: SqlValue, operands: Sequence[SqlValue]
    ) -> SqlValue:
        has_filter = isinstance(node, FunctionCall | WindowCall) and node.filter is not None
        is_required = (
            name in _NEVER_NULL
            or (name in _KEEP_REQUIRED and not has_filter and _required_if_all(operands))
            or (name in ("coalesce", "ifnull") and Trait.REQUIRED in traits_of(operands))
        )
        traits: set[str] = {Trait.REQUIRED} if is_required else set()
        naturals = [Derived.NATURAL in operand.traits for operand in operands]
        if (
            name in _COUNTS | _LENGTHS
            or (name in ("+", "*") and all(naturals))
            or (name == "greatest" and any(naturals))
        ):
            traits.add(Derived.NATURAL)
        if name in _FIRST_COPIED | _ALL_COPIED:
            return self._copy_of(node, result, operands[:1] if name in _FIRST_COPIED else operands, traits)
        inherited = {trait for operand in operands for trait in operand.traits}
        if name == "sum" and operands and operands[0].type_name == "INTERVAL":  # it is expanded later
            return result.with_type("INTERVAL").with_traits(traits)
        if Difference.SECONDS in self._findings.repairs.get(node, ()):
            return result.with_type("DECIMAL(38, 6)").with_traits(traits)
        if result.type_name.startswith("VARCHAR"):
            return result.with_traits(traits | self._collation_after(name, operands))
        if result.type_name == INSTANT:
            return result.with_traits(traits | (inherited & {Derived.ZONED}))
        if name in _ROUNDING:  # the result has the places that the query asks for
            inherited -= {Derived.QUOTIENT, Trait.RESPELLED}
        if name in _ARITHMETIC | _ROUNDING | _FLOAT_FUNCTIONS | {"abs"}:
            return self._number(
                node, name, result.with_traits(traits | (inherited & _NUMBER_TRAITS)), operands
            )
        if name == "date_part" and POSTGRES in self._findings.databases:
            traits.add(Derived.NUMERIC)
        return result.with_traits(traits)

    def _copy_of(
        self, node: Expression, result: SqlValue, sources: Sequence[SqlValue], own_traits: set[str]
    ) -> SqlValue:
        """Return a result that is one of the `sources`, which are converted to a common type."""
        traits = traits_of(sources) - {Trait.REQUIRED, Derived.NATURAL}
        if MYSQL in self._findings.databases:  # the result is a text there
            traits = Parameter.LABELS.dropped_from(traits)
        if Derived.ZONED in traits and any(map(is_local_time, sources)):
            self._findings.report(Difference.TIME_ZONE, node)
        literals = [source.literal for source in sources if source.literal is not None]
        has_only_literals = all(isinstance(source.sample, Constant) for source in sources)
        if self._is_default_collated and has_only_literals and not _sort_like_words(literals):
            traits.add(Trait.COLLATED)
        if any(source.is_float for source in sources):
            traits.discard(Derived.NUMERIC)
        return result.with_traits(traits | own_traits)

    def _collation_after(self, name: str, operands: Sequence[SqlValue]) -> set[str]:
        """Return the collation traits of a text that a function has computed."""
        texts = [
            operand
            for operand in operands
            if operand.type_name.startswith("VARCHAR") and operand.literal is None
            if operand.traits.isdisjoint((Trait.ENUM, Trait.UUID, Trait.OPAQUE))
            or MYSQL in self._findings.databases
        ]
        if not texts:
            return {Trait.COLLATED} if self._is_default_collated else set()
        lost = {"strip_accents": Trait.FOLDED, "rtrim": Trait.TRIMMED, "trim": Trait.TRIMMED}.get(name)
        traits = traits_of(texts)
        locale = traits - Parameter.ICU.dropped_from(traits)
        return (traits & {*COLLATION_TRAITS, *locale, Derived.OWN_COLLATION}) - {Trait.CITEXT, lost}

    def _number(
        self, node: Expression, name: str, result: SqlValue, operands: Sequence[SqlValue]
    ) -> SqlValue:
        """Check arithmetic, in which DuckDB uses floats more readily than the databases do."""
        if any(operand.is_float for operand in operands):
            if name == "/" and not _is_nonzero(operands[1].sample):
                self._findings.repair(
                    Difference.ZERO_DIVISOR, node, repairs.from_operands("{0} / nullif({1}, 0)")
                )
            return result.with_traits(result.traits - _NUMBER_TRAITS)
        if name == "sum" and Trait.BIGINT in result.traits:
            return result.with_traits(result.traits | {Derived.NUMERIC})
        if name == "*" and Derived.QUOTIENT in result.traits:
            if sum(map(_places_of, operands)) > _PRODUCT_PLACES_MAX:
                self._findings.report(Difference.LONG_PRODUCT, node)
        elif name in ("/", "avg", "mean") and result.type_name == "DOUBLE":
            return self._quotient(node, name, result, operands)
        elif name in _FLOAT_FUNCTIONS and any(operand.is_decimal for operand in operands):
            if not node.other_fields.get("schema"):
                self._findings.report(Difference.FLOAT_FUNCTION, node)
            return result.with_traits(result.traits - _NUMBER_TRAITS)
        return result

    def _quotient(
        self, node: Expression, name: str, result: SqlValue, operands: Sequence[SqlValue]
    ) -> SqlValue:
        """Check a division or an average of integers or decimals."""
        databases = self._findings.databases
        if not any(operand.is_decimal for operand in operands):
            if NO_DATABASE in databases:
                return result
            if name == "/" and POSTGRES in databases and Derived.NUMERIC not in result.traits:
                self._findings.report(Difference.INTEGER_DIVISION, node)
                return result
        places = min(max(QUOTIENT_PLACES, _places_of(operands[0])), PLACES_MAX)
        has_one_meaning = True
        if MYSQL in databases:
            if node not in self._rounded:
                places = min(_places_of(operands[0]) + _MYSQL_MORE_PLACES, PLACES_MAX)
            has_one_meaning = len(databases) == 1 and (node in self._rounded or node in self.items)
        if name == "/":
            divisor = "nullif({1}, 0)" if MYSQL in databases else "{1}"
            difference = Difference.DECIMAL_DIVISION
            repair = repairs.from_operands(f"exact_divide({{0}}, {divisor}, {places})")
        else:
            difference, repair = Difference.DECIMAL_AVERAGE, repairs.renamed("exact_avg", places)
        self._findings.repair(difference, node, repair if has_one_meaning else None)
        traits = result.traits | {Derived.QUOTIENT, Trait.RESPELLED}
        if MYSQL in databases and name == "/":
            traits -= {Trait.REQUIRED}
        return result.with_type(f"DECIMAL(38, {places})").with_traits(traits)

    def _cast(self, node: Cast, result: SqlValue, value: SqlValue) -> SqlValue:
        target = node.target.name.upper() if isinstance(node.target, TypeName) else ""
        has_size = bool(find_all(node.target, Constant))
        is_text = result.type_name == "VARCHAR"
        if target in ("DECIMAL", "NUMERIC") and not has_size:
            result = self._bare_decimal(node, result, value)
        elif result.type_name == "FLOAT" and self._has_float_type:
            repair = (
                None if self._has_real_type else repairs.from_operands(f"{_cast_word(node)}({{0}} AS DOUBLE)")
            )
            if self._findings.repair(Difference.FLOAT_CAST, node, repair):
                result = result.with_type("DOUBLE")
        differences = {
            Difference.TEXT_LENGTH: is_text and has_size,
            Difference.SPELLING: is_text and _is_respelled(value),
            Difference.FLOAT32: Trait.FLOAT32 in value.traits and result.type_name == "DOUBLE",
            Difference.OPAQUE: not value.traits.isdisjoint((Trait.OPAQUE, Trait.DURATION)),
            Difference.TIME_ZONE: (
                Derived.ZONED in value.traits and result.type_name in ("DATE", "TIME", "TIMESTAMP")
            )
            or (result.type_name == INSTANT and is_local_time(value) and not self._is_in_utc),
        }
        for difference, applies in differences.items():
            if applies:
                self._findings.report(difference, node)
        traits = set() if node.other_fields.get("try_cast") else _required_if_all([value])
        if is_text:
            traits |= self._collation_after("", [value])
        elif result.is_decimal:
            traits |= result.traits
        elif result.type_name == "BIGINT":
            traits.add(Trait.BIGINT)
        return result.with_traits(traits)

    def _bare_decimal(self, node: Cast, result: SqlValue, value: SqlValue) -> SqlValue:
        """Check a cast to a decimal without a scale, which keeps all places in PostgreSQL, and none in MySQL."""
        is_exact = value.is_integer or value.is_decimal
        places = _places_of(value) if is_exact else QUOTIENT_PLACES
        # PostgreSQL takes 15 digits of a float.
        operand = "printf('%.15g', {0})" if value.is_float else "{0}"
        if MYSQL in self._findings.databases:
            if len(self._findings.databases) > 1:
                self._findings.report(Difference.BARE_DECIMAL, node)
            places, operand = 0, "{0}"
        kind = f"DECIMAL(38, {places})"
        repair = repairs.from_operands(f"{_cast_word(node)}({operand} AS {kind})")
        if not self._findings.repair(Difference.BARE_DECIMAL, node, repair):
            return result
        has_own_places = places == QUOTIENT_PLACES
        return result.with_type(kind).with_traits(
            {Derived.QUOTIENT, Trait.RESPELLED} if has_own_places else ()
        )


def _outcomes_of(case: Expression) -> list[Expression]:
    return [
        *(check["then_expr"] for check in case.other_fields["case_checks"]),
        case.other_fields["else_expr"],
    ]


def _cast_word(node: Cast) -> str:
    return "TRY_CAST" if node.other_fields.get("try_cast") else "CAST"


def _places_of(value: SqlValue) -> int:
    return scale_of(value.type_name) if value.is_decimal else 0


def _required_if_all(values: Sequence[SqlValue]) -> set[str]:
    return {Trait.REQUIRED} if all(Trait.REQUIRED in value.traits for value in values) else set()


def _is_respelled(value: SqlValue) -> bool:
    return Trait.RESPELLED in value.traits or bool(_RESPELLED_TYPE.fullmatch(value.type_name))


def _is_respelled_in_json(value: SqlValue) -> bool:
    """Return whether DuckDB may write other JSON for a value. One without a type may be a whole row."""
    return not value.type_name or bool(re.search(r"\b(TIMESTAMP|INTERVAL|ZONE|BLOB)\b", value.type_name))


def _sort_like_words(texts: Sequence[str]) -> bool:
    """Return whether texts have one order by their bytes, without their case, and without their punctuation too."""
    lowered = [text.lower() for text in sorted(set(texts))]
    letters = [re.sub("[^a-z0-9]", "", text) for text in lowered]
    return all(map(str.isascii, texts)) and all(keys == sorted(set(keys)) for keys in (lowered, letters))


def _is_first_dimension(operands: Sequence[SqlValue]) -> bool:
    match operands:
        case [array, SqlValue(sample=Constant(text="1"))]:
            return array.type_name.endswith("[]")
        case _:
            return False


def _is_nonzero(divisor: Expression) -> bool:
    is_literal = isinstance(divisor, Constant) and bool(re.search("[1-9]", divisor.text or ""))
    return is_literal or operation_of(divisor) == "nullif"


def _part_of(operands: Sequence[SqlValue]) -> str:
    """Return the unit that is the first argument of `date_part` or `date_trunc`, in the singular."""
    return (operands[0].literal or "").lower().removesuffix("s") if operands else ""
