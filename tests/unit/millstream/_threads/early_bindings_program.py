"""Imports the whole SDK, lets gevent patch, and prints each name that still has an old object.

The arguments name further modules to import.
"""

import importlib
import inspect
import pkgutil
import sys
import threading
import warnings

from gevent import monkey

import millstream

for found in pkgutil.walk_packages(millstream.__path__, "millstream."):
    importlib.import_module(found.name)
for name in sys.argv[1:]:
    importlib.import_module(name)

lock_types = (type(threading.Lock()), type(threading.RLock()), threading.Condition)
warnings.simplefilter("ignore", monkey.MonkeyPatchWarning)
monkey.patch_all()
replaced = [
    value
    for module, values in monkey.saved.items()
    if module in sys.modules
    for name, value in values.items()
    if callable(value) and getattr(sys.modules[module], name, None) is not value
]
replaced_types = (*lock_types, *filter(inspect.isclass, replaced))
seen = set()


def is_ours(value):
    module = getattr(value, "__module__", None)
    return isinstance(module, str) and module.startswith("millstream")


def look_at(path, value):
    if isinstance(value, staticmethod | classmethod):
        value = value.__func__
    if is_ours(value) and value.__module__.startswith("millstream._threads"):
        return
    is_subclass = inspect.isclass(value) and is_ours(value) and issubclass(value, replaced_types)
    if is_subclass or isinstance(value, replaced_types) or any(value is old for old in replaced):
        print(path)
    elif is_ours(value) and id(value) not in seen:
        seen.add(id(value))
        members = dict(getattr(value, "__dict__", {}))
        if inspect.isfunction(value):
            members |= dict(enumerate(value.__defaults__ or ())) | (value.__kwdefaults__ or {})
        for name, member in members.items():
            look_at(f"{path}.{name}", member)


for module_name, module in sorted(sys.modules.items()):
    if module_name.startswith("millstream") and "._threads" not in module_name:
        for name, value in vars(module).items():
            look_at(f"{module_name}.{name}", value)
