"""The files of a MySQL binary log are ordered by their numbers, which get a seventh digit after 999999."""

from types import SimpleNamespace

from rafka.connect.connectors.mysql.server import LogAnchor, MysqlServer

SERVER = SimpleNamespace(
    is_mariadb=True,
    files=lambda: {"log.999999": 10, "log.1000000": 10},
    _anchor_at=lambda file, offset: LogAnchor(file, offset, 0),
    gtids_before=lambda file, _offset: file,
)


def test_a_longer_name_is_a_later_file():
    assert MysqlServer.anchor(SERVER).file == "log.1000000"
    assert MysqlServer.purged(SERVER) == "log.999999"
    assert MysqlServer.has(SERVER, LogAnchor("log.999998", 4, 0))
    assert not MysqlServer.has(SERVER, LogAnchor("log.1000001", 4, 0))
