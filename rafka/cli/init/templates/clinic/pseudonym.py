"""Prints the key that the source gives a patient: `python3 pseudonym.py ISSUER NUMBER`, with PSEUDONYM_KEY set."""

import hmac
import json
import os
import sys

if __name__ == "__main__":
    _, issuer, number = sys.argv
    print(
        hmac.digest(os.environ["PSEUDONYM_KEY"].encode(), json.dumps([issuer, number]).encode(), "sha256")[
            :16
        ].hex()
    )
