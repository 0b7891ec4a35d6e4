"""Checks every request against the ACLs. `rules.py` has the rule of each API, and `stage.py` applies them."""
