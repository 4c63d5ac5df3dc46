"""`python -m klamm.cli` is the `klamm` command. The image and the test kit run it this way, without relying on PATH."""

from .app import main

if __name__ == "__main__":
    main()
