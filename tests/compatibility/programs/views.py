"""Continuous queries over a captured table, and the records that they write."""

HEADER = 'rafka.table={"columns":{"id":"int64","total":"decimal(10,2)","placed":"timestamp(6)"}}'
ROW = '{"id":1,"total":"9.50","placed":"2026-01-31T10:00:00.12"}'
STATEMENTS = {
    "copy": "INSERT INTO copy SELECT id, total, placed FROM orders",
    "labels": "INSERT INTO labels SELECT CASE WHEN id = 1 THEN 'n/a' ELSE total END AS label FROM orders",
    "by_time": "CREATE MATERIALIZED VIEW by_time AS SELECT placed, count(*) AS n FROM orders GROUP BY ALL",
    "newest": "CREATE MATERIALIZED VIEW newest AS SELECT id FROM latest(orders)",
}


def main(user):
    with user.broker():
        user.prepare("produce orders --key", '{"id":1}', "--header", HEADER, ROW)
        for topic in ("copy", "labels"):
            user.prepare("topic create", topic)
        for statement in STATEMENTS.values():
            user.prepare("sql", statement)
        with user.running("sql --run"):
            for name in STATEMENTS:
                user.until(lambda name=name: user.records(name) or user.records(f"{name}-failed"))
                records = user.records(name)
                user.note(name, exit=int(not records), records=records)
