"""Prints the public names of the package kho, with the parameters of its functions."""

import inspect
import re

import kho


def describe(name, value):
    print(name)
    if inspect.isfunction(value) and not name.endswith("__"):
        for position, parameter in enumerate(inspect.signature(value).parameters.values()):
            if parameter.name == "self":
                continue
            print(f"{name}({parameter.name})")
            if parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
                print(f"{name}({parameter.name}) at {position}")
            if parameter.default is not parameter.empty:
                print(f"{name}({parameter.name}) is optional")


def members(cls):
    """Returns the members that kho defines, because those of Python's own classes depend on its version."""
    found = set(getattr(cls, "__members__", ()))
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] == "kho":
            found.update(vars(base), inspect.get_annotations(base))
            if inspect.isfunction(base.__init__) and base.__init__.__code__.co_filename.startswith(kho.__path__[0]):
                found.update(re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(base.__init__)))
    return [name for name in found if re.fullmatch(r"[^_].*|__a?(enter|exit|iter|next)__", name)]


for name in kho.__all__:
    value = getattr(kho, name)
    describe(name, value)
    if inspect.isclass(value):
        for member in members(value):
            describe(f"{name}.{member}", getattr(value, member, None))
