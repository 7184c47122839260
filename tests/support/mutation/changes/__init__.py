"""The known-bad changes. Each module has those of one subject, as `CHANGES`."""

import importlib
import pkgutil

CHANGES = tuple(
    change
    for module in pkgutil.iter_modules(__path__)
    for change in importlib.import_module(f"{__name__}.{module.name}").CHANGES
)
