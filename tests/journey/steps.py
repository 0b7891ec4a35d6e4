"""The steps of the shop's life. Each step leaves all programs running against the site that takes the writes."""

import json
import shutil

from tests.journey.checks import (
    ERASED_NAME,
    SECRET_NAME,
    files_with_erased_name,
    tables_with_erased_name,
    topics_with_erased_name,
)
from tests.journey.deployment import Program
from tests.journey.shop import COPIES, REPORT_TABLES, REWRITE_LOG, TABLES


def opening(shop):
    """Set everything up around a database that already has rows."""
    shop.write(TABLES)
    shop.write(f"""
        INSERT INTO customers VALUES (1, 'Ada', 'Oslo'), (2, 'Zoë', 'Bern'), (3, '{ERASED_NAME}', 'Oslo');
        INSERT INTO orders VALUES (1, 1, 2, 9.50), (2, 2, 1, 20.00), (3, 3, 5, 100.00), (4, 1, 1, 0.10);
        INSERT INTO couriers VALUES (1, 'Post'), (2, '{SECRET_NAME}');
        INSERT INTO parcels VALUES (1, 1, 500), (2, 2, 80);
    """)
    shop.write("CREATE DATABASE warehouse")
    shop.warehouse(REPORT_TABLES)

    east = shop.east
    east.start()
    east.add_shop_user()
    east.add_outsider()
    east.admin("backup", "enable", "--every", "2s")
    east.admin("topic", "create", "shop.customers", "shop.orders", "--config", "cleanup.policy=compact")
    lasting = ("--config", "retention.ms=-1")
    east.admin("topic", "create", "shop.couriers", "--config", "encryption.key=shop", *lasting)
    tiered = ("--config", "remote.storage.enable=true", "--config", "local.retention.ms=500")
    east.admin("topic", "create", "shop.parcels", *tiered, *lasting)

    shop.start("capture", "copy")
    for table in COPIES:  # A view takes its column types from the records that exist.
        shop.wait_for_row(f"shop.{table}", "id = 1")
    shop.warehouse(REWRITE_LOG)
    shop.create_views()
    shop.start("views", "report")


def trading(shop):
    """Rows are added, changed and deleted."""
    shop.write("""
        INSERT INTO customers VALUES (4, 'Dag', 'Bern');
        INSERT INTO orders VALUES (5, 4, 3, 33.30), (6, 2, 1, 7.00);
        INSERT INTO parcels VALUES (3, 1, 1200);
    """)
    shop.write("UPDATE orders SET items = 4, total = 19.00 WHERE id = 1")
    shop.write("UPDATE customers SET city = 'Oslo' WHERE id = 4")
    shop.write("DELETE FROM orders WHERE id = 4")


def schema_change(shop):
    """A column is added, and prices get two more decimal places."""
    shop.write("ALTER TABLE customers ADD email text")
    shop.write("UPDATE customers SET email = 'ada@example.com' WHERE id = 1")
    shop.write("ALTER TABLE orders ALTER total TYPE numeric(12, 4)")
    shop.write("INSERT INTO orders VALUES (7, 1, 1, 0.0049), (8, 1, 1, 0.0049)")
    # The view that sums the prices is rebuilt with the new scale. The others go on.
    shop.wait_for(
        lambda: (
            "DECIMAL(38,4)"
            in shop.site.admin("sql", "DESCRIBE report_revenue", "--registry", shop.registry_url()).stdout
        ),
        "the view report_revenue to follow",
    )


def _spread_erased_name(shop):
    """Write the name again, and return whether it is everywhere."""
    shop.write("UPDATE customers SET name = name || '.' WHERE id = 3")
    shop.settle()
    holders = " ".join(files_with_erased_name(shop))
    return all(place in holders for place in ("/report_orders-0/", "-changelog-", ".sqlite"))


def erasure(shop):
    """A customer asks to be forgotten."""
    assert topics_with_erased_name(shop.site, "shop.*") == ["shop.customers"]
    assert tables_with_erased_name(shop) == ["report_orders", "shop.customers"]
    shop.wait_for(lambda: _spread_erased_name(shop), "the name to reach every kind of a view's files")
    shop.write("DELETE FROM orders WHERE customer = 3; DELETE FROM customers WHERE id = 3")
    shop.settle()  # The erasure also removes the tombstone, so every consumer must have read it.

    report = shop.folder / "erasure.json"
    words = ("erase", "shop.customers", "--key", '{"id": 3}', "--registry", shop.registry_url())
    words += ("--follow", "--wait", "5m", "--report", report)
    assert shop.site.attempt(*words).returncode == 3
    (first_run,) = json.loads(report.read_text())
    assert (first_run["found"], first_run["done"]) == ([True], False)
    remaining = {row["copy"]: row["state"] for row in first_run["copies"] if row["state"] != "done"}
    server = f"postgres 127.0.0.1:{shop.database.service.port}"
    databases = f"{server}/warehouse", f"{server}/postgres ({', '.join(COPIES)})"
    assert remaining == dict.fromkeys(databases, "not done")
    assert "the objects of the backup" in [row["copy"] for row in first_run["possible_copies"]]
    shop.site.admin(*words, *(f"--confirm={name}" for name in databases))


def crash(shop):
    """The broker and all programs get SIGKILL while orders are flowing, and the database keeps taking orders."""
    for number in range(100, 160):
        shop.write(f"""
            INSERT INTO orders VALUES ({number}, 2, {number}, 1.25);
            INSERT INTO parcels VALUES ({number}, 2, {number});
        """)
        if number == 120:
            shop.wait_for_row("shop.parcels", "id = 100")
        if number == 140:
            shop.east.kill()
            shop.kill_programs()
    shop.east.start()
    shop.start()


def restore(shop):
    """The broker's disk is lost. The restore point lacks changes that the warehouse has already received."""
    east = shop.east
    restore_point = east.admin_json("backup", "status", "--wait", 60)["last_point"]
    shop.write("""
        INSERT INTO orders VALUES (9, 4, 2, 15.00);
        UPDATE orders SET items = 9 WHERE id = 2;
        DELETE FROM orders WHERE id = 6;
        INSERT INTO parcels VALUES (4, 1, 300);
    """)
    shop.wait_for_slot()
    east.kill()
    shop.kill_programs()
    shutil.rmtree(east.data_dir)

    words = ("restore", "--store", east.store, "--at", restore_point, "--data-dir", east.data_dir)
    restoring = Program(east.folder / "restore.log", *words)
    assert restoring.wait() == 0, restoring.log
    east.start()
    east.admin("backup", "enable", "--every", "2s")

    # PostgreSQL has discarded the changes since the restored position, so the capture must refuse to go on.
    shop.start("capture")
    refused = shop.programs.pop("capture")
    assert refused.wait() == 1, refused.log
    assert "a restore or a failover of the Kafka cluster" in refused.log

    # The new snapshot writes past the sinks' old offsets before the sinks start. They must not skip it.
    shop.write("UPDATE orders SET items = 6 WHERE id = 5")
    old_size = east.offset_counts()["shop.parcels"]
    ((parcel_count,),) = shop.database.run("SELECT count(*) FROM parcels")
    shop.start("capture", gaps="snapshot")
    shop.wait_for(lambda: east.offset_counts()["shop.parcels"] >= old_size + parcel_count, "the new snapshot")
    shop.wait_for(
        lambda: "were deleted from shop.orders" in shop.programs["capture"].log, "the lost tombstone"
    )
    shop.start("copy", "views", "report")
    shop.wait_for(lambda: "no longer exist" in shop.programs["copy"].log, "the sink to report the cut")


def failover(shop):
    """East is lost after west has caught up with it, and the programs move to west."""
    east, west = shop.east, shop.west
    west.start()
    west.add_shop_user()
    west.add_outsider()
    west.admin("mirror", "create", "east", "--from-config", east.admin_config)
    shop.write("UPDATE orders SET items = 7 WHERE id = 9; INSERT INTO parcels VALUES (5, 2, 40)")
    shop.settle()
    groups = [node["group"] for node in east.admin_json("lineage")["nodes"] if node["group"]]
    shop.stop_programs()
    assert all(east.group_offsets(groups).values()), "every group has offsets to copy"
    shop.wait_for(lambda: west.offset_counts() == east.offset_counts(), "the mirror to copy the records")
    shop.wait_for(lambda: west.group_offsets(groups) == east.group_offsets(groups), "the groups to follow")
    east.kill()

    shop.write("DELETE FROM orders WHERE id = 100; INSERT INTO parcels VALUES (6, 1, 60)")
    west.admin("mirror", "failover", "east", "--newest")
    shop.site = west
    shop.start()


def failback(shop):
    """East returns, copies what it has missed, and takes the writes back."""
    east, west = shop.east, shop.west
    east.start()
    # `reverse` refuses a tiered topic, but copies a missing one.
    east.admin("topic", "delete", "shop.parcels", "--force")
    east.admin("mirror", "reverse", "east", "--from-config", west.admin_config)
    shop.write("UPDATE customers SET city = 'Bern' WHERE id = 4; INSERT INTO parcels VALUES (7, 2, 70)")
    shop.settle()
    shop.stop_programs()

    shop.write("DELETE FROM orders WHERE id = 101; INSERT INTO parcels VALUES (8, 1, 80)")
    east.admin("mirror", "promote", "east", "--from-config", west.admin_config)
    west.admin("mirror", "reverse", "east", "--from-config", east.admin_config)
    shop.site = east
    shop.start()


STEPS = {
    step.__name__: step
    for step in (opening, trading, schema_change, erasure, crash, restore, failover, failback)
}
