"""Compares the public Python API of two source trees, without importing them."""

from contextlib import suppress

import griffe


def package_in(place, name="rafka"):
    return griffe.load(name, search_paths=[place], try_relative_path=False, allow_inspection=False)


def _with_constant_resolved(parameter, package):
    """Return a parameter whose default is the value of the constant that it names. griffe compares the spellings."""
    default = parameter.default
    if isinstance(default, griffe.ExprName | griffe.ExprAttribute):
        with suppress(KeyError):  # it is not of this package
            constant = package[default.canonical_path.removeprefix(f"{package.name}.")]
            if constant.is_attribute and isinstance(constant.value, str):  # a literal
                default = constant.value
    return griffe.Parameter(parameter.name, kind=parameter.kind, default=default)


def _flattened(module, names):
    """Return the functions and attributes with these names, and those of the classes, as one flat module.

    griffe compares nothing that has moved and is imported where it was, so it gets the definitions themselves.
    """
    flat = griffe.Module("api")

    def add(name, member):
        definition = member.final_target if member.is_alias else member
        if definition.is_class:
            flat.members[name] = griffe.Class(name, parent=flat)
            for inner_name, inner in definition.all_members.items():
                if not inner_name.startswith("_") or inner_name == "__init__":
                    add(f"{name}:{inner_name}", inner)
        elif definition.is_function:
            parameters = (_with_constant_resolved(one, module.package) for one in definition.parameters)
            flat.members[name] = griffe.Function(name, parameters=griffe.Parameters(*parameters), parent=flat)
        else:
            flat.members[name] = griffe.Attribute(name, parent=flat)
        flat.members[name].public = True

    for name in sorted(set(names) & set(module.members)):
        add(name, module.members[name])
    return flat


def api_differences(old_package, new_package, module_name):
    """Yield the name of each difference in a module's `__all__`, and what has changed."""
    path = module_name.partition(".")[2]
    old = old_package[path]
    try:
        new = new_package[path]
    except KeyError:
        yield module_name, "the module was removed"
        return
    names = [str(name) for name in old.exports]
    for change in griffe.find_breaking_changes(_flattened(old, names), _flattened(new, names)):
        parameter = f"({change.old_value.name})" if isinstance(change.old_value, griffe.Parameter) else ""
        yield f"{module_name}.{change.obj.name.replace(':', '.')}{parameter}", change.kind.value.lower()
