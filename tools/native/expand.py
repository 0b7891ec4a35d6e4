"""Rewrites a module so that mypyc makes native code of it. Every line keeps its number, for tracebacks.

    @value, @mutable            a plain class with its `__init__` written out; its fields become C fields
    name = module.function      in a class: a method that calls the function, since a C function does not bind
    NAME = constant             Final, which makes it a C variable; likewise `A, B = 0, 1` and `A, B = range(2)`
    STRUCT.pack(a, b)           a C function for that format (`structs.py`)
    class without subclasses    final, which makes its methods direct calls
    class A(SomeError)          an ordinary class, since mypyc would put its `__dict__` over the base's weak references
    x in (*a, *b)               the same with a call around the tuple, since mypyc crashes on it
    except A as e, B as e       a name for each, since mypyc would check every `e` against A

New code goes onto the lines of decorators and the blank lines around a class. An option that is not
handled here fails the build.
"""

import ast
import builtins
import re
from collections.abc import Callable
from functools import cache
from struct import calcsize

from tools.native.modules import INTERPRETED_BASES
from tools.native.structs import StructCall, constants_of, meaning_of

SUPPORT = "_support"
Edit = tuple[int, int, int, bytes]
"""A line, two columns and the text to put between them."""
TYPE_FACTORIES = {"TypeVar", "NewType", "ParamSpec"}
HAS_EQUALITY = {"value": "True", "mutable": "False"}
"""The decorators of classes, and the default of their option `eq`."""


class UnsupportedSource(Exception):
    """A module uses a construct whose meaning the expansion would change."""


def expand_all(sources: dict[str, str], paths: list[str]) -> dict[str, str]:
    """Return the rewritten modules at `paths`. sources: the whole package, by path."""
    if missing := set(paths) - sources.keys():
        raise UnsupportedSource(f"{min(missing)} is listed for compilation, but does not exist")
    bases = {name for path in paths for name in _bases(sources[path])}
    expanded = {}

    @cache
    def compiled_tree(module: str) -> ast.Module | None:
        return ast.parse(sources[_path_of(module)]) if _path_of(module) in paths else None

    for path in paths:
        try:
            tree = ast.parse(sources[path])
            structs = _struct_calls(tree, constants_of(tree, compiled_tree))
            expanded[path] = _expand(
                sources[path], tree, structs, bases, lambda name: sources[_path_of(name)]
            )
        except (UnsupportedSource, SyntaxError) as error:
            raise UnsupportedSource(f"{path}: {error}") from None
    for path in sorted(sources.keys() - expanded.keys()):
        for base in _bases(sources[path]) - INTERPRETED_BASES:
            found = re.search(rf"^from (\S+) import (?:\([^)]*|.*)\b{base}\b", sources[path], re.MULTILINE)
            if found and re.search(rf"class {base}\b(?!.*Protocol)", expanded.get(_path_of(found[1]), "")):
                raise UnsupportedSource(f"{path} derives from the compiled class {base}: compile it, too")
    return expanded


def _path_of(module: str) -> str:
    return f"{module.replace('.', '/')}.py"


def _bases(source: str) -> set[str]:
    """Return the names of the classes that a module derives from."""
    lists = re.findall(r"\n *class \w+\(([^)]*)", source)
    return {name for one in lists for name in re.findall(r"\w+", re.sub(r"\[.*\]", "", one))}


def _expand(
    source: str, tree: ast.Module, edits: list[Edit], bases: set[str], source_of: Callable[[str], str]
) -> str:
    lines = ["", *source.split("\n"), ""]  # indexed by line number
    _apply([*edits, *_starred_wrappers(tree), *_exception_suffixes(tree)], lines)
    rebound = set(re.findall(r"\w+", " ".join(re.findall(r"\n +global (.*)", source))))
    for statement in tree.body:
        if isinstance(statement, ast.ClassDef):
            _mark_class(statement, bases, lines)
            _expand_class(statement, lines)
            _bind_functions(statement, tree, lines, source_of)
        elif isinstance(statement, ast.Assign) and _is_constant(statement, rebound):
            lines[statement.lineno] = lines[statement.lineno].replace(" =", f": {SUPPORT}.Final =", 1)
        elif numbers := _enumerated(statement):
            _replace(statement, "; ".join(f"{name}: {SUPPORT}.Final = {one}" for name, one in numbers), lines)
    imports = [one for one in tree.body if isinstance(one, ast.Import | ast.ImportFrom)]
    if imports:
        lines[imports[-1].lineno] = f"import rafka.{SUPPORT} as {SUPPORT}; {lines[imports[-1].lineno]}"
    else:
        lines[tree.body[0].end_lineno] += f"; import rafka.{SUPPORT} as {SUPPORT}"
    return "\n".join(lines[1:])


def _struct_calls(tree: ast.Module, constants: dict[str, str | StructCall]) -> list[Edit]:
    edits = []
    for node in ast.walk(tree) if constants else ():
        match node:
            case ast.Attribute(ast.Name() as name, "size") if isinstance(
                layout := meaning_of(name, constants), str
            ):
                edits.append((node.lineno, node.col_offset, node.end_col_offset, b"%d" % calcsize(layout)))
            case ast.Call(function, [*_, last] as arguments, []):
                call = meaning_of(function, constants)
                if not isinstance(call, StructCall) or any(isinstance(one, ast.Starred) for one in arguments):
                    continue
                name = f"{SUPPORT}.{call.name}".encode()
                edits.append((function.lineno, function.col_offset, function.end_col_offset, name))
                if call.method == "unpack_from" and len(arguments) == 1:
                    edits.append(_insertion(last.end_lineno, last.end_col_offset, b", 0"))
    return edits


def _insertion(line: int, column: int, text: bytes) -> Edit:
    return line, column, column, text


def _exception_suffixes(tree: ast.Module) -> set[Edit]:
    insertions = set()
    for function in (one for one in ast.walk(tree) if isinstance(one, ast.FunctionDef)):
        handlers = [one for one in ast.walk(function) if isinstance(one, ast.ExceptHandler) and one.name]
        for handler in handlers:
            if len({ast.unparse(one.type) for one in handlers if one.name == handler.name}) == 1:
                continue
            suffix, caught = b"_%d" % handler.lineno, handler.type
            insertions.add(
                _insertion(caught.end_lineno, caught.end_col_offset + len(f" as {handler.name}"), suffix)
            )
            for node in ast.walk(handler):
                if isinstance(node, ast.Name) and node.id == handler.name:
                    insertions.add(_insertion(node.end_lineno, node.end_col_offset, suffix))
    return insertions


def _starred_wrappers(tree: ast.Module) -> list[Edit]:
    insertions = []
    for node in ast.walk(tree):
        match node:
            case ast.Compare(_, [ast.In() | ast.NotIn()], [ast.Tuple(items) | ast.List(items) as one]):
                if any(isinstance(item, ast.Starred) for item in items):
                    insertions += [
                        _insertion(one.lineno, one.col_offset, b"list("),
                        _insertion(one.end_lineno, one.end_col_offset, b")"),
                    ]
    return insertions


def _apply(edits: list[Edit], lines: list[str]) -> None:
    for number, start, end, text in sorted(edits, reverse=True):
        line = lines[number].encode()
        lines[number] = (line[:start] + text + line[end:]).decode()


def _enumerated(statement: ast.stmt) -> list[tuple[str, object]]:
    """Return the names and the values of a statement that defines several constants."""
    match statement:
        case ast.Assign([ast.Tuple(names)], ast.Tuple(items)):
            values = [ast.unparse(one) for one in items]
        case ast.Assign([ast.Tuple(names)], ast.Call(ast.Name("range"), [ast.Constant(count)])):
            values = range(count)
        case _:
            return []
    return list(zip(map(ast.unparse, names), values, strict=True))


def _is_constant(assign: ast.Assign, rebound: set[str]) -> bool:
    """Whether a statement gives one name its only value, and that value is not a type."""
    target, value = assign.targets[0], assign.value
    if len(assign.targets) > 1 or not isinstance(target, ast.Name) or _called(value) in TYPE_FACTORIES:
        return False
    return target.id not in rebound and (target.id.isupper() or isinstance(value, ast.Call | ast.Attribute))


def _called(node: ast.expr | None) -> str:
    return "" if node is None else ast.unparse(node.func if isinstance(node, ast.Call) else node)


def _options(node: ast.expr, known: set[str]) -> dict[str, str]:
    options = {one.arg: ast.unparse(one.value) for one in node.keywords} if isinstance(node, ast.Call) else {}
    if unknown := options.keys() - known:
        raise UnsupportedSource(f"line {node.lineno}: the option {min(unknown)} cannot be compiled")
    return options


def _replace(node: ast.AST, text: str, lines: list[str]) -> None:
    lines[node.lineno : node.end_lineno + 1] = [text] + [""] * (node.end_lineno - node.lineno)


def _fill(number: int, text: str, lines: list[str]) -> None:
    if lines[number].partition("#")[0].strip():
        raise UnsupportedSource(f"line {number} must be blank")
    lines[number] = text


def _mark_class(cls: ast.ClassDef, subclassed: set[str], lines: list[str]) -> None:
    bases = {ast.unparse(base).partition("[")[0] for base in cls.bases}
    above = min(one.lineno for one in [cls, *cls.decorator_list]) - 1
    if cls.name in INTERPRETED_BASES:
        _fill(above, f"@{SUPPORT}.mypyc_attr(allow_interpreted_subclasses=True)", lines)
    elif "Protocol" in bases or any(one.endswith("Error") for one in bases):
        _fill(above, f"@{SUPPORT}.mypyc_attr(native_class=False)", lines)
    elif cls.name not in subclassed:
        _fill(above, f"@{SUPPORT}.final", lines)


def _expand_class(cls: ast.ClassDef, lines: list[str]) -> None:
    bases = [ast.unparse(base) for base in cls.bases]
    for one in cls.body:
        if isinstance(one, ast.Assign) and _called(one.targets[0]) == "__hash__":
            _replace(one, "", lines)  # a native class with `__eq__` has none anyway
        elif isinstance(one, ast.Assign) and _called(one.targets[0]) == "__match_args__":
            # Otherwise it is a field of each instance, which a snapshot would store and could not restore.
            lines[one.lineno] = lines[one.lineno].replace(" =", f": {SUPPORT}.ClassVar =", 1)
        elif "NamedTuple" in bases and isinstance(one, ast.AnnAssign):  # mypyc cannot look up `object` here
            lines[one.lineno] = lines[one.lineno].replace(": object", f": {SUPPORT}.Any")
    if not cls.decorator_list:
        return
    decorator, *more = cls.decorator_list
    if more or _called(decorator) not in HAS_EQUALITY or any("Generic[" not in one for one in bases):
        raise UnsupportedSource(f"line {cls.lineno}: only @value and @mutable without a base can be compiled")
    if _options(decorator, {"eq", "repr"}).get("eq", HAS_EQUALITY[_called(decorator)]) == "True":
        bases.insert(0, f"{SUPPORT}.NativeValue")
    fields = [
        one
        for one in cls.body
        if isinstance(one, ast.AnnAssign) and "ClassVar" not in ast.unparse(one.annotation)
    ]
    _replace(decorator, f"class {cls.name}({', '.join(bases)}):", lines)
    is_taken = {one.target.id: "init=False" not in ast.unparse(one) for one in fields}
    lines[cls.lineno] = (
        f"    __match_args__: {SUPPORT}.ClassVar = {tuple(filter(is_taken.get, is_taken))}; "
        f"__attrs_attrs__: {SUPPORT}.ClassVar[{SUPPORT}.Any] = {SUPPORT}.NativeFields({is_taken})"
    )
    _fill(cls.end_lineno + 1, _initializer(cls, fields, lines), lines)


def _initializer(cls: ast.ClassDef, fields: list[ast.AnnAssign], lines: list[str]) -> str:
    """Return `__init__` on one line, and remove the defaults from the class."""
    methods = [one for one in cls.body if isinstance(one, ast.FunctionDef)]
    parameters, body = ["self"], []
    for field in fields:
        name, kind = field.target.id, ast.unparse(field.annotation).replace("'", "")
        _replace(field, f"    {name}: {kind!r}", lines)
        options = {} if field.value is None else {"default": ast.unparse(field.value)}
        if _called(field.value).startswith("attrs."):
            raise UnsupportedSource(f"line {field.lineno}: use the field of rafka.core.shape")
        if _called(field.value) == "field":
            options = _options(field.value, {"default", "factory", "init", "repr"})
        factory, default = options.get("factory"), options.get("default")
        if factory:
            default = (
                f"({factory.removeprefix('lambda:')})" if factory.startswith("lambda:") else f"{factory}()"
            )
        if options.get("init") == "False":
            body += [f"self.{name} = {default}"] if default else []
        elif factory and kind.endswith("| None"):
            raise UnsupportedSource(
                f"line {field.lineno}: an optional field with a factory cannot be compiled"
            )
        elif factory:
            parameters.append(f"{name}: '{kind} | None' = None")
            body.append(f"self.{name} = {default} if {name} is None else {name}")
        else:
            parameters.append(f"{name}: {kind!r}" + (f" = {default}" if default else ""))
            body.append(f"self.{name} = {name}")
    body += [f"self.{one.name}()" for one in methods if one.name == "__attrs_post_init__"]
    return f"    def __init__({', '.join(parameters)}) -> None: {'; '.join(body) or 'pass'}"


def _bind_functions(
    cls: ast.ClassDef, tree: ast.Module, lines: list[str], source_of: Callable[[str], str]
) -> None:
    imports = (one for one in tree.body if isinstance(one, ast.ImportFrom))
    modules = {name.asname or name.name: f"{one.module}.{name.name}" for one in imports for name in one.names}
    for one in cls.body:
        match one:
            case ast.Assign([ast.Name(name)], ast.Attribute(ast.Name(module), function)) if (
                module.islower() and module in modules
            ):
                for found in ast.parse(source_of(modules[module])).body:
                    if isinstance(found, ast.FunctionDef) and found.name == function:
                        _replace(one, _forwarder(name, module, found), lines)


def _forwarder(name: str, module: str, function: ast.FunctionDef) -> str:
    """Return a method, on one line, with the signature of a function of another module."""
    signature = function.args
    if signature.posonlyargs or signature.vararg or signature.kwarg:
        raise UnsupportedSource(f"the parameters of {module}.{function.name} cannot be forwarded")
    signature.args[0] = ast.arg("self")
    returns = function.returns
    if isinstance(returns, ast.Constant) and isinstance(returns.value, str):
        returns = ast.parse(returns.value, mode="eval").body
    for node in [*ast.walk(signature), *ast.walk(returns)]:
        if isinstance(node, ast.Name) and not hasattr(builtins, node.id):
            node.id = f"{module}.{node.id}"
    arguments = [one.arg for one in signature.args] + [f"{one.arg}={one.arg}" for one in signature.kwonlyargs]
    call = f"{module}.{function.name}({', '.join(arguments)})"
    return f"    def {name}({ast.unparse(signature)}) -> {ast.unparse(returns)}: return {call}"
