"""`python -m rafka`: the same as the command `rafka`."""

from rafka.cli.main import main

if __name__ == "__main__":  # worker processes import this module too
    main()
