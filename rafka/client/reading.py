"""An import path of version 0.1.0. The code is in `batches/reader.py`."""

from rafka.client.batches.reader import ConsumerRecord

__all__ = ["ConsumerRecord"]
