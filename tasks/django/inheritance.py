"""Makes the files and random numbers that a forked child inherits behave as if it had loaded the site itself."""

import fcntl
import gc
import io
import os
import stat
import sys
import traceback
import weakref
from contextlib import suppress
from typing import Final

_BUFFERED_FILES: Final = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)

# The collector does not list frozen objects, so a child could not find the site's files again.
_known_files: Final[weakref.WeakSet[io.IOBase]] = weakref.WeakSet()


def flush_files() -> None:
    """Writes the buffers of all open files. A fork would repeat them, and `os._exit` would drop them."""
    # `isinstance` would evaluate Django's lazy objects.
    _known_files.update(candidate for candidate in gc.get_objects() if type(candidate) in _BUFFERED_FILES)
    for file in _known_files:
        try:
            with suppress(ValueError):  # it is closed or detached
                if file.writable():
                    file.flush()
        except OSError:  # the other files may be on a disk that works
            traceback.print_exc()


def reopen_read_only_files() -> None:
    """Gives this process its own position in each such file. Forks share one, and so would read the wrong bytes."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # it is closed by now, or only a more privileged process could open it
            is_read_only = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
            if is_read_only and stat.S_ISREG(os.fstat(descriptor).st_mode):
                with open(f"/proc/self/fd/{descriptor}", "rb", buffering=0) as own:
                    own.seek(os.lseek(descriptor, 0, os.SEEK_CUR))
                    os.dup2(own.fileno(), descriptor, inheritable=os.get_inheritable(descriptor))


def reseed_numpy() -> None:
    """Seeds NumPy's global generator again, as Python does with its own after a fork."""
    if numpy_random := sys.modules.get("numpy.random"):
        numpy_random.seed()
