"""Runs `make demo-failover` in a terminal, and saves what it shows as docs/images/demo-failover.gif.

The picture plays at the speed of the run. `make pictures` runs this. It needs the font DejaVu Sans Mono
(`apt install fonts-dejavu-core`).
"""

import os
import pty
import select
import subprocess
import termios
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pyte
from PIL import Image, ImageDraw, ImageFont

PICTURE: Final = Path(__file__).parent / "images" / "demo-failover.gif"
COMMAND: Final = "make demo-failover"
COLUMNS, LINES = 100, 24
CELL_WIDTH, CELL_HEIGHT, MARGIN = 8, 17, 12
FRAME_SECONDS: Final = 0.5
QUIET_SECONDS: Final = 0.02
"""A frame is taken only after the output has paused this long, so that it never shows half of an update."""
LAST_FRAME_SECONDS: Final = 8.0
BACKGROUND: Final = (22, 27, 34)
COLORS: Final = {"default": (220, 226, 232), "red": (255, 123, 114), "green": (86, 211, 100)}
OTHER_COLOR: Final = (88, 96, 105)
SHADES: Final = 8


def frames() -> Iterator[tuple[float, list[list[pyte.screens.Char]]]]:
    """Runs the demo, and yields the time and the screen. Ends the program if the demo fails."""
    screen = pyte.Screen(COLUMNS, LINES)
    stream = pyte.ByteStream(screen)
    stream.feed(f"$ {COMMAND}\r\n".encode())
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (LINES, COLUMNS))
    terminal = {"PATH": os.environ["PATH"], "TERM": "xterm-256color", "LANG": "C.UTF-8"}
    demo = subprocess.Popen(COMMAND.split(), stdin=theirs, stdout=theirs, stderr=theirs, env=terminal)
    taken, has_ended = 0.0, False
    while not has_ended:
        has_ended = demo.poll() is not None
        while select.select([ours], [], [], QUIET_SECONDS)[0]:
            stream.feed(os.read(ours, 65_536))
        if has_ended or time.monotonic() - taken >= FRAME_SECONDS:
            taken = time.monotonic()
            yield taken, [[screen.buffer[line][column] for column in range(COLUMNS)] for line in range(LINES)]
    if demo.returncode:
        raise SystemExit("\n".join(["The demo has failed:", *screen.display]))


def draw(screen: list[list[pyte.screens.Char]]) -> Image.Image:
    """Draws one frame. All have the same few colors, which keeps the file small."""
    fonts = [ImageFont.truetype(name, 13) for name in ("DejaVuSansMono.ttf", "DejaVuSansMono-Bold.ttf")]
    image = Image.new("RGB", (COLUMNS * CELL_WIDTH + 2 * MARGIN, LINES * CELL_HEIGHT + 2 * MARGIN), BACKGROUND)
    pen = ImageDraw.Draw(image)
    for line, cells in enumerate(screen):
        for column, cell in enumerate(cells):
            if cell.data.strip():
                place = (MARGIN + column * CELL_WIDTH, MARGIN + line * CELL_HEIGHT)
                pen.text(place, cell.data, COLORS.get(cell.fg, OTHER_COLOR), fonts[cell.bold])
    palette = Image.new("P", (1, 1))
    palette.putpalette(
        [
            dark + (light - dark) * shade // (SHADES - 1)
            for color in (*COLORS.values(), OTHER_COLOR)
            for shade in range(SHADES)
            for dark, light in zip(BACKGROUND, color, strict=True)
        ]
    )
    return image.quantize(palette=palette, dither=Image.Dither.NONE)


def main() -> None:
    times, screens = zip(*frames(), strict=True)
    ends = [*times[1:], times[-1] + LAST_FRAME_SECONDS]
    durations_ms = [max(20, round((end - start) * 1000)) for start, end in zip(times, ends, strict=True)]
    first, *others = map(draw, screens)
    first.save(PICTURE, save_all=True, append_images=others, duration=durations_ms, loop=0, optimize=True)
    print(f"{PICTURE}: {len(screens)} frames, {PICTURE.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
