"""Compares the public Python API of two source trees, without importing them."""

import griffe


def package_in(place, name="rafka"):
    return griffe.load(name, search_paths=[place], try_relative_path=False, allow_inspection=False)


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
            flat.members[name] = griffe.Function(name, parameters=definition.parameters, parent=flat)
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
