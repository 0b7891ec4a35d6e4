"""An analyst's queries over the same rows in two topics: `typed` has a table header, and `plain` has none."""

HEADER = (
    'rafka.table={"columns":{"id":"int64","note":"string","total":"decimal(10,2)","rate":"decimal",'
    '"placed":"timestamptz(6)","day":"date"}}'
)
ROWS = [
    '{"id":1,"note":null,"total":"9.50","rate":"1.5","placed":"2026-01-31T10:00:00Z","day":"2026-01-31"}',
    '{"id":2,"note":null,"total":"12.00","rate":"0.3333","placed":"2026-02-01T00:00:00.12Z","day":"2026-02-01"}',
]
EXPRESSIONS = [
    "* EXCLUDE (_time)",
    "CASE WHEN id = 1 THEN 'n/a' ELSE total END AS x",
    "nullif(total, '') AS x",
    "greatest(day, '2026-02') AS x",
    "[total, 'none'] AS x",
    "rate",
    "json_object('total', total, 'at', placed) AS x",
    "{'total': total} AS x",
    "format('{} EUR', total) AS x",
    "hash(total) = hash('9.50') AS x",
    "substr(placed, 1, 10) AS x",
    "total::DOUBLE * 2 AS x",
]
QUERIES = [
    *(f"SELECT {expression} FROM typed ORDER BY id" for expression in EXPRESSIONS),
    "SELECT placed FROM typed UNION ALL SELECT 'never' ORDER BY 1",
    "SELECT id FROM (SELECT id, total AS amount FROM typed) WHERE amount <> 'n/a' ORDER BY id",
    "SELECT id FROM typed JOIN (VALUES ('9.50'), ('free')) prices(total) USING (total)",
    "SELECT max(total) AS x FROM typed",
    "SELECT column_name, column_type FROM (DESCRIBE typed)",
    "SELECT column_name, column_type FROM (DESCRIBE plain)",
    "SELECT * EXCLUDE (_time) FROM plain ORDER BY id",
    "SELECT count(*) AS n, avg(id) AS mean, sum(total::DECIMAL(9, 2)) AS total FROM plain",
    "SELECT typed.id FROM typed JOIN plain USING (day) ORDER BY 1",
    "SELECT missing FROM plain",
    "FROM missing",
]


def main(user):
    with user.broker():
        user.prepare("produce typed --header", HEADER, *ROWS)
        user.prepare("produce plain", *ROWS)
        for query in QUERIES:
            result = user.run("sql --json", query)
            user.note(query, exit=result.exit_code, lines=result.stdout.splitlines())
        result = user.run("sql --format csv", "SELECT id, note, nullif(total, '') AS x, placed FROM typed")
        user.note("an export to CSV", exit=result.exit_code, lines=result.stdout.splitlines())
