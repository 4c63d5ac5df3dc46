"""Sets the arguments and the environment that other processes see of this one, for example with `ps`.

The kernel reads both from the memory of the process, at addresses that it notes when a program starts. A fork has those
of its parent. `klamm clean`, the reaper of LocalCluster and administrators find nodes by them, so a forked node needs
its own. prctl(2), PR_SET_MM_MAP, changes the addresses; unlike its older relatives it needs no permission.
"""

import ctypes
import mmap
import os
from collections.abc import Mapping, Sequence
from typing import Final

_PR_SET_MM: Final = 35
_PR_SET_MM_MAP: Final = 14
_SAME_PROGRAM: Final = 0xFFFF_FFFF  # -1 as the descriptor of the executable file
_SPARE_BYTES: Final = 64 * 1024

_shown: list[mmap.mmap] = []
"""Keeps the memory that the kernel reads."""


class _MemoryMap(ctypes.Structure):
    """`struct prctl_mm_map` of linux/prctl.h."""

    _fields_ = (
        *((name, ctypes.c_uint64) for name in ("start_code", "end_code", "start_data", "end_data", "start_brk", "brk")),
        *((name, ctypes.c_uint64) for name in ("start_stack", "arg_start", "arg_end", "env_start", "env_end", "auxv")),
        ("auxv_size", ctypes.c_uint32),
        ("exe_fd", ctypes.c_uint32),
    )


def show_arguments(arguments: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Sets the arguments and the environment that other processes see.

    Returns False if the system does not support this. The process must then exit; see the comment on the heap below.
    """
    try:
        libc = ctypes.CDLL(None, use_errno=True)
        prctl = libc.prctl
        sbrk = libc.sbrk
        with open("/proc/self/stat", encoding="utf-8", errors="replace") as stat:
            fields = [0, 0, 0, *map(_number, stat.read().rpartition(")")[2].split())]  # numbered as in proc(5)
    except OSError, AttributeError:
        return False
    prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    sbrk.restype = ctypes.c_void_p
    shown = b"".join(os.fsencode(argument) + b"\0" for argument in arguments)
    environment_at = len(shown)
    shown += b"".join(os.fsencode(f"{name}={value}") + b"\0" for name, value in environment.items())
    # The kernel reads the arguments from no other kind of memory.
    memory = mmap.mmap(-1, len(shown) + 1, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    memory.write(shown)
    _shown.append(memory)
    start = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    new = _MemoryMap(
        start_code=fields[26],
        end_code=fields[27],
        start_stack=fields[28],
        start_data=fields[45],
        end_data=fields[46],
        start_brk=fields[47],
        arg_start=start,
        arg_end=start + environment_at,
        env_start=start + environment_at,
        env_end=start + len(shown),
        exe_fd=_SAME_PROGRAM,
    )
    address = ctypes.addressof(new)
    size = ctypes.sizeof(new)
    # The end of the heap must be given, too. Memory that is free now keeps the heap from growing between the two calls.
    # If it grew anyway, the kernel would have a wrong end, which the last line notices.
    ctypes.create_string_buffer(_SPARE_BYTES)
    new.brk = sbrk(0)
    done = prctl(_PR_SET_MM, _PR_SET_MM_MAP, address, size, 0)
    return done == 0 and bool(new.brk == sbrk(0))


def _number(field: str) -> int:
    return int(field) if field.lstrip("-").isdigit() else 0
