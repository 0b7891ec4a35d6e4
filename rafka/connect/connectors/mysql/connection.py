"""Connections to MySQL and MariaDB, and the meaning of their errors."""

import ssl
from pathlib import Path
from typing import Any, Literal

import attrs
import pymysql

from rafka.connect.settings import check_range
from rafka.core.config.security.secret import Secret

PASSING = (
    1021,
    1040,
    1050,
    1053,
    1060,
    1114,
    1158,
    1159,
    1160,
    1161,
    1203,
    1205,
    1213,
    1290,
    1317,
    1927,
    4031,
)
"""A full disk or table, too many connections, a shutdown, the network, a lock, a deadlock, a read-only server, a killed
query or connection, and a table or a column that another worker has just created."""
CLIENT_ERRORS = (2002, 2003, 2006, 2013, 2055)


@attrs.frozen(kw_only=True, slots=False)
class MysqlAccess:
    host: str = "127.0.0.1"
    port: int = 3306
    database: str
    user: str
    password: Secret | None = None
    sslmode: Literal["prefer", "require", "verify-full"] = "prefer"
    sslrootcert: Path | None = None
    """The certificate of the authority that the server's must come from."""

    def __attrs_post_init__(self) -> None:
        check_range("port", self.port, 1, 65_535)

    def options(self) -> dict[str, Any]:
        """Return the arguments of `pymysql.connect`."""
        tls: dict[str, Any] = {}
        if self.sslmode != "prefer":
            tls["ssl"] = context = ssl.create_default_context(cafile=self.sslrootcert)
            if self.sslmode == "require":
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return tls | {
            "host": self.host,
            "port": self.port,
            "database": self.database,
            "user": self.user,
            "password": (self.password.reveal() if self.password else "").encode(),
            "charset": "utf8mb4",
            "autocommit": True,
            "connect_timeout": 10,
            "read_timeout": 240,
            "write_timeout": 240,
            "init_command": "SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO'",
        }


def error_code(error: Exception) -> int:
    """Return the number of an error of PyMySQL; else 0."""
    return (
        error.args[0]
        if isinstance(error, pymysql.Error) and error.args and isinstance(error.args[0], int)
        else 0
    )


def is_passing(error: Exception) -> bool:
    """Whether waiting may cure an error."""
    is_lost = isinstance(error, pymysql.InterfaceError | ConnectionError | TimeoutError | ssl.SSLEOFError)
    return is_lost or error_code(error) in (*PASSING, *CLIENT_ERRORS)


def quoted(name: str) -> str:
    """Return an identifier for a statement with parameters."""
    return "`" + name.replace("`", "``").replace("%", "%%") + "`"
