"""A small shop: its database, the programs that carry its tables through Rafka, and the warehouse where they end.

    PostgreSQL -> pipeline capture -> shop.* (Avro) -+-> pipeline copy ----------------------> warehouse
                                                     +-> views report_* -> pipeline report -> warehouse

Every topic has one partition, so each program handles each table's changes in order. That lets `settle` tell when the
warehouse is final without knowing what it should contain.
"""

import json
from urllib.parse import quote

import psycopg

from tests.connect.postgres.server import PASSWORD
from tests.connect.services import wait_until
from tests.journey.deployment import SHOP_PASSWORD, Program, Site

TABLES = """
CREATE TABLE customers (id int PRIMARY KEY, name text, city text);
CREATE TABLE orders (id int PRIMARY KEY, customer int, items int, total numeric(10, 2));
CREATE TABLE couriers (id int PRIMARY KEY, courier text);
CREATE TABLE parcels (id int PRIMARY KEY, courier_id int, grams int);
"""
"""Rows of `couriers` and `parcels` are only ever added."""
COPIES = ("customers", "orders", "couriers", "parcels")

VIEWS = {
    "report_deliveries": (
        "SELECT p.id, c.courier, p.grams FROM {parcels} p JOIN {couriers} c ON p.courier_id = c.id"
    ),
    "report_cities": (
        "SELECT c.city, count(*) AS orders, sum(o.items) AS items"
        " FROM {orders} o JOIN {customers} c ON o.customer = c.id GROUP BY c.city"
    ),
    "report_revenue": (
        "SELECT c.city, sum(o.total) AS revenue"
        " FROM {orders} o JOIN {customers} c ON o.customer = c.id GROUP BY c.city"
    ),
    "report_orders": (
        "SELECT o.id, c.name, c.city, o.items FROM {orders} o JOIN {customers} c ON o.customer = c.id"
    ),
}
"""The queries that both Rafka and PostgreSQL answer. Only the names of their inputs differ."""
VIEW_INPUTS = {
    "customers": 'latest("shop.customers")',
    "orders": 'latest("shop.orders")',
    "couriers": '"shop.couriers"',
    "parcels": '"shop.parcels"',
}
REPORT_TABLES = """
CREATE TABLE report_deliveries (id int PRIMARY KEY, courier text, grams int);
CREATE TABLE report_cities (city text PRIMARY KEY, orders int, items int);
CREATE TABLE report_revenue (city text PRIMARY KEY, revenue numeric);
CREATE TABLE report_orders (id int PRIMARY KEY, name text, city text, items int);
"""

REWRITE_LOG = """
CREATE TABLE rewritten_parcels (id int);
CREATE FUNCTION log_rewrite() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO rewritten_parcels VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER log_rewrite AFTER UPDATE ON "shop.parcels" FOR EACH ROW EXECUTE FUNCTION log_rewrite();
"""
"""An upsert hides a record that is delivered twice. Parcels never change, so each update of their copy reveals one."""

REGISTRY = '{ url = { env = "REGISTRY_URL" }, user = "shop", password = { env = "SHOP_PASSWORD" } }'
DATABASE = 'port = { env = "DATABASE_PORT" }\nuser = "rafka"\npassword = { env = "DATABASE_PASSWORD" }'
PIPELINES = {
    "capture": f"""
[source]
type = "postgres"
database = "postgres"
{DATABASE}
tables = {json.dumps(COPIES)}
gaps = "GAPS"

[sink]
type = "topic"
topic = "shop.{{topic}}"
format = "avro"
registry = {REGISTRY}
""",
    "copy": f"""
gaps = "skip"

[source]
type = "topic"
topic = {json.dumps([f"shop.{table}" for table in COPIES])}
format = "avro"
registry = {REGISTRY}

[sink]
type = "postgres"
database = "warehouse"
{DATABASE}
""",
    "report": f"""
gaps = "skip"

[source]
type = "topic"
topic = {json.dumps(list(VIEWS))}

[sink]
type = "postgres"
database = "warehouse"
{DATABASE}
""",
}


class Shop:
    """The shop's database, its warehouse, its two sites, and the programs that run against one of the sites."""

    def __init__(self, database, folder):
        self.database, self.folder = database, folder
        self.east, self.west = Site(folder / "east"), Site(folder / "west")
        self.site = self.east
        """The site that takes the writes."""
        self.programs = {}
        self._starts = 0
        self._last_marker = 1000

    def close(self):
        self.kill_programs()
        self.east.kill()
        self.west.kill()

    def write(self, statements):
        self.database.run(statements)

    def warehouse(self, statement):
        service = self.database.service
        address = {"host": str(service.folder), "port": service.port, "user": "rafka", "dbname": "warehouse"}
        with psycopg.connect(**address, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def registry_url(self):
        return f"http://shop:{quote(SHOP_PASSWORD, safe='')}@{self.site.registry_address}"

    def create_views(self):
        for name, query in VIEWS.items():
            statement = f"CREATE MATERIALIZED VIEW {name} AS {query.format(**VIEW_INPUTS)}"
            self.site.admin("sql", statement, "--registry", self.registry_url())

    def start(self, *names, gaps="stop"):
        """Start the named pipelines, or "views", against the current site as the user `shop`.

        `gaps` is the capture's setting of that name. The other programs go on after a cut, so that the checks see
        where they resume.
        """
        environment = {
            "RAFKA_COMMAND_CONFIG": str(self.site.shop_config),
            "RAFKA_REGISTRY": self.registry_url(),
            "REGISTRY_URL": f"http://{self.site.registry_address}",
            "SHOP_PASSWORD": SHOP_PASSWORD,
            "DATABASE_PORT": str(self.database.service.port),
            "DATABASE_PASSWORD": PASSWORD,
        }
        self._starts += 1
        for name in names or (*PIPELINES, "views"):
            if name == "views":
                words = ("sql", "--run", "--gaps", "skip")
            else:
                path = self.folder / f"{name}.toml"
                path.write_text(PIPELINES[name].replace("GAPS", gaps))
                words = ("connect", "run", path)
            log_path = self.folder / f"{name}-{self._starts}.log"
            self.programs[name] = Program(log_path, *words, environment=environment)

    def stop_programs(self):
        for program in self.programs.values():
            program.stop()
        self.programs.clear()

    def kill_programs(self):
        for program in self.programs.values():
            program.kill()
        self.programs.clear()

    def wait_for(self, condition, what):
        """Wait for a condition, but fail at once if the broker or a program has ended."""

        def is_met():
            for program in (self.site.broker, *self.programs.values()):
                program.check_running()
            return condition()

        try:
            wait_until(is_met, what)
        except AssertionError as error:
            for program in self.programs.values():
                error.add_note(f"--- {program.log_path}\n{program.log[-2000:]}")
            raise

    def wait_for_row(self, table, condition):
        def has_row():
            exists = self.warehouse(f"""SELECT to_regclass('"{table}"')""") != [(None,)]
            return exists and self.warehouse(f'SELECT 1 FROM "{table}" WHERE {condition}')

        self.wait_for(has_row, f"a row with {condition} in the warehouse's table {table}")

    def settle(self):
        """Add a marker row to each table, and wait until the markers have reached every table of the warehouse.

        A join has a row for the markers only after it has handled all earlier changes of both inputs.
        """
        self._last_marker += 1
        marker = self._last_marker
        self.write(f"""
            INSERT INTO customers (id, name, city) VALUES ({marker}, 'Marker', 'City {marker}');
            INSERT INTO orders (id, customer, items, total) VALUES ({marker}, {marker}, 1, 1);
            INSERT INTO couriers VALUES ({marker}, 'Courier {marker}');
            INSERT INTO parcels VALUES ({marker}, {marker}, 1);
        """)
        for table in (*(f"shop.{table}" for table in COPIES), "report_deliveries", "report_orders"):
            self.wait_for_row(table, f"id = {marker}")
        for table in ("report_cities", "report_revenue"):
            self.wait_for_row(table, f"city = 'City {marker}'")

    def wait_for_slot(self):
        """Wait until the capture has told PostgreSQL that it no longer needs the changes made so far."""
        ((lsn,),) = self.database.run("SELECT pg_current_wal_lsn()::text")
        self.settle()
        query = f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{lsn}'"
        self.wait_for(lambda: self.database.run(query), "the replication slot to advance")
