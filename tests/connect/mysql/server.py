"""MySQL from conda-forge and MariaDB from Debian, each with a binary log and a user who may only read."""

import fcntl
import shutil
import socket
import subprocess
import tempfile
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pymysql
import pytest
from pymysql.constants import CLIENT

from rafka.connect.connectors.mysql.sink import MysqlSink
from rafka.connect.connectors.mysql.source import MysqlSource
from rafka.connect.testing import SourceHarness
from tests.connect.services import CACHE, Service
from tests.connect.support import unique, values
from tests.privileges import root_privileges

PASSWORD = "pass wörd ☃"
DEBIAN = ["mariadb-server-core", "mariadb-server", "libaio1", "libnuma1", "liburing2"]
TRIXIE = [
    "mariadb-server-core", "mariadb-server", "libc6", "libstdc++6", "libgcc-s1", "libssl3t64", "libaio1t64", "liburing2",
    "libnuma1", "libpcre2-8-0", "libsystemd0", "libcrypt1", "zlib1g", "libzstd1", "libcap2",
]  # fmt: skip
COMMON = [
    "--bind-address=127.0.0.1",
    "--log-bin=binlog",
    "--binlog-format=ROW",
    "--binlog-row-metadata=FULL",
    "--sync-binlog=0",
    "--innodb-flush-log-at-trx-commit=2",
    "--default-time-zone=+09:00",
    "--max-allowed-packet=64M",
    "--skip-name-resolve",
]


class MysqlProcess:
    sink = MysqlSink

    def __init__(self, service, *, is_mariadb):
        self.service, self.is_mariadb = service, is_mariadb
        self.settings = {"port": service.port, "database": "shop", "user": "rafka", "password": PASSWORD}

    def connect(self, database="shop"):
        options = {"user": "root", "database": database, "autocommit": True, "ssl_disabled": True}
        path = str(self.service.folder / "socket")
        return closing(pymysql.connect(unix_socket=path, client_flag=CLIENT.MULTI_STATEMENTS, **options))

    def run(self, statements, database="shop"):
        """Run statements in a session of their own; return the rows of the last."""
        with self.connect(database) as connection:
            (cursor := connection.cursor()).execute(statements)
            rows = cursor.fetchall()
            while cursor.nextset():
                rows = cursor.fetchall()
            return rows

    def is_up(self):
        with socket.socket(socket.AF_UNIX) as probe:  # PyMySQL leaks a socket that cannot connect
            if probe.connect_ex(str(self.service.folder / "socket")):
                return False
        with suppress(pymysql.OperationalError):
            return self.run("SELECT 1", None)
        return False

    def quoted(self, name):
        return "`" + name.replace("`", "``") + "`"

    def table(self, columns="id INT PRIMARY KEY, n INT", rows=0):
        self.run(f"CREATE TABLE {(name := unique())} ({columns})")
        if rows:
            self.run(
                f"INSERT INTO {name} (id, n) VALUES {','.join(f'({one + 1}, 0)' for one in range(rows))}"
            )
        return name

    def reading(self, *tables, **more):
        return self.settings | {"user": "reader", "tables": list(tables)} | more

    def source(self, *tables, **more):
        return SourceHarness(MysqlSource, self.reading(*tables, **more))

    def started(self, *tables, **more):
        """Return a source that has its first position, and has ended its snapshots."""
        harness = self.source(*tables, **more)
        harness.read(lambda: harness.output.positions.get("snapshots") == [])
        return harness

    def again(self, earlier, *tables, **more):
        """Return the same pipeline with other settings."""
        harness = self.source(*tables, **more)
        harness.output = earlier.output
        return harness

    def reset(self):
        self.run("RESET MASTER" if self.is_mariadb else "RESET BINARY LOGS AND GTIDS")


def pairs(records):
    """Return the id of each record, and its n; None for a tombstone."""
    keys = values(one._replace(value=one.key) for one in records)
    return [(key["id"], row and row["n"]) for key, row in zip(keys, values(records), strict=True)]


def _download_from_trixie(folder):
    """Download MariaDB 11.8 from the machine's mirror of Debian, with package lists of its own."""
    query = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
    mirrors = subprocess.run(query, capture_output=True, text=True, check=False).stdout.split()
    keys = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
    places = {
        "Etc::sourcelist": "sources.list",
        "Etc::sourceparts": "none",
        "State::lists": "lists",
        "Cache": "",
    }
    with tempfile.TemporaryDirectory() as lists:
        Path(lists, "lists").mkdir()
        Path(lists).chmod(0o755)  # apt downloads as another user
        Path(lists, "sources.list").write_text(f"deb {keys} {mirrors[0]} trixie main\n" if mirrors else "")
        apt = ["apt-get", *(f"-oDir::{option}={lists}/{name}" for option, name in places.items())]
        subprocess.run([*apt, "update"], capture_output=True, check=False)
        return subprocess.run([*apt, "download", *TRIXIE], cwd=folder, capture_output=True, check=False)


def _debians_mariadb(kind):
    """Unpack the packages, since installing them would start a service."""
    root = CACHE / kind
    with (CACHE / "mariadb.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            if shutil.which("apt-get") is None:
                pytest.skip("needs apt-get, to unpack MariaDB")
            # With the user id 0, apt and dpkg change users and owners.
            with root_privileges(), tempfile.TemporaryDirectory(dir=CACHE) as folder:
                if kind == "mariadb":
                    download = ["apt-get", "download", *DEBIAN]
                    done = subprocess.run(download, cwd=folder, capture_output=True, check=False)
                else:
                    done = _download_from_trixie(folder)
                if done.returncode:
                    pytest.skip(f"needs Debian's MariaDB, or `apt-get update`: {done.stderr[-300:]!r}")
                for package in Path(folder).glob("*.deb"):
                    subprocess.run(["dpkg-deb", "-x", package, Path(folder, "root")], check=True)
                Path(folder, "root").rename(root)
    return root / "usr"


def _install_mariadb(service, kind):
    usr, data = _debians_mariadb(kind), f"--datadir={service.folder}/data"
    libraries = ":".join(map(str, usr.glob("lib/*-linux-gnu")))
    if kind == "mariadb":
        service.environment["LD_LIBRARY_PATH"] = libraries
        command, name = [], "mysql"
    else:  # it has a newer C library than the machine
        command, name = [next(usr.glob("lib/*/ld-linux*")), "--library-path", libraries], "mariadb"
    command += [usr / "sbin/mariadbd", "--no-defaults", f"--basedir={usr}", data, "--innodb-log-file-size=8M"]
    command += [f"--lc-messages-dir={usr}/share/{name}", "--character-set-server=utf8mb4"]
    scripts = [usr / f"share/{name}/{name}_system_tables{part}.sql" for part in ("", "_data")]
    (script := service.folder / "install.sql").write_text(
        "CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket = NULL;\n"
        + "".join(one.read_text("utf-8") for one in scripts)
    )
    service.run("mkdir", "data")
    service.run("sh", "-c", f'exec "$@" --bootstrap < {script}', "sh", *command)
    return [*command, "--log-slave-updates"]


def _install_mysql(service):
    command = ["mysqld", "--no-defaults", f"--datadir={service.folder}/data", "--innodb-redo-log-capacity=8M"]
    command += ["--performance-schema=OFF", "--innodb-flush-log-at-trx-commit=2"]
    service.run(*command, "--skip-log-bin", "--initialize-insecure")
    return [*command, "--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"]


@contextmanager
def mysql_process(kind, *options):
    """The user rafka may do anything in the database shop; reader has what the manual asks for a source."""
    with Service("mysql", "mysql-server") as service:
        found = MysqlProcess(service, is_mariadb=kind.startswith("mariadb"))
        command = _install_mariadb(service, kind) if found.is_mariadb else _install_mysql(service)
        places = [f"--port={service.port}", f"--socket={service.folder}/socket", "--server-id=1"]
        service.start(*command, *COMMON, *places, *options, ready=found.is_up)
        found.run(
            "SET sql_log_bin = 0; CREATE DATABASE shop;"
            f" CREATE USER rafka IDENTIFIED BY '{PASSWORD}', reader IDENTIFIED BY '{PASSWORD}';"
            " GRANT ALL ON shop.* TO rafka; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader;"
            f" GRANT SELECT{'' if found.is_mariadb else ', LOCK TABLES'} ON shop.* TO reader",
            None,
        )
        yield found
