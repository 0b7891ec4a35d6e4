"""The recent history of records that a broker keeps in memory, for `rafka why`."""
