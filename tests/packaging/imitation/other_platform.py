"""What the imitations of macOS and Windows share. Their `sitecustomize` modules use it in every Python process."""

import sys
from types import ModuleType


def hide(module: ModuleType, names: str) -> None:
    """Removes those of the names that the module has."""
    for name in names.split():
        vars(module).pop(name, None)


def show_platform(name: str) -> None:
    """Lets Klamm see this `sys.platform`. Other packages would look for libraries that this machine does not have."""
    real = sys.platform

    class System(ModuleType):
        @property
        def platform(self) -> str:
            caller = sys._getframe(1).f_globals
            module = getattr(caller.get("__spec__"), "name", "")
            return name if module.startswith("klamm.") or str(caller.get("__file__")).endswith("/reaper.py") else real

    sys.__class__ = System
    del vars(sys)["platform"]  # or specialized bytecode would read it there, and not call the property
