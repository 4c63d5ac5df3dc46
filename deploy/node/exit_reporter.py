"""`python -IS exit_reporter.py PID:DESCRIPTOR ...`: what an idle launcher becomes, to give its memory back.

Only the parent of a node learns its exit code. This program is that parent, and writes the code to the node's status
pipe as `machine/launch_order.py` describes it. It imports next to nothing, and ends with its last node.
"""

import os
import sys


def main() -> None:
    """Waits for the nodes."""
    status_pipes = {int(pid): int(pipe) for pid, _, pipe in (word.partition(":") for word in sys.argv[1:])}
    while status_pipes:
        pid, status = os.wait()
        if (pipe := status_pipes.pop(pid, None)) is not None:
            try:
                os.write(pipe, b"ended %d\n" % os.waitstatus_to_exitcode(status))
            except BrokenPipeError:
                pass  # the owner has ended
            os.close(pipe)


if __name__ == "__main__":
    main()
