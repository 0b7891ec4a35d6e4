"""Stream topologies, and the partitions and bytes of their results."""

import enum

from rafka.streams import TestDriver, stream, table

Color = enum.StrEnum("Color", "RED GREEN")
Size = enum.IntEnum("Size", "SMALL LARGE")
SALES = [{"color": "red", "size": 1, "price": 1.5}, {"color": "green", "size": 2, "price": 2}] * 2


def main(user):
    sales = stream("sales")
    by_color = sales.key_by(lambda sale: sale["color"])
    topologies = {
        "a filter": sales.filter(lambda sale: sale["size"] > 1),
        "a map": sales.map(lambda sale: {"gross": sale["price"] * 2, "name": "é"}),
        "a count by text": by_color.count(),
        "a count by a StrEnum": sales.key_by(lambda sale: Color(sale["color"])).count(),
        "a count by an IntEnum": sales.key_by(lambda sale: Size(sale["size"])).count(),
        "a count by a tuple": sales.key_by(lambda sale: (sale["color"], sale["size"])).count(),
        "a reduction": by_color.map(lambda sale: sale["price"]).reduce(lambda total, price: total + price),
        "a join": by_color.join(table("paints"), lambda sale, paint: [sale["size"], paint]),
    }
    for step, result in topologies.items():
        driver = TestDriver(result.to("out"), partitions=5)
        if step == "a join":
            driver.send("paints", "gloss", key="red")
        for number, sale in enumerate(SALES):
            driver.send("sales", sale, key=str(number))
        records = driver.records("out", key="text", value="text")
        user.note(step, records=[f"{record.partition} {record.key} {record.value}" for record in records])
