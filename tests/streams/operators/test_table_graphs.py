"""Random graphs of tables give the result that their definitions compute from the present rows of the inputs."""

import random
from collections import Counter

import pytest

from rafka.streams import TestDriver, table

TOPICS = ("t", "u")
KEYS = "abc"
GRAPHS = 200
"""How many one test case compares."""
VALUES = 6
"""All values are numbers below this, so that any step can follow any other."""


def key_of(value):
    """A foreign key or a group. Some values have none."""
    return [*KEYS, None][value % 4]


def combine(left, right):
    return ((1 if left is None else left) + 2 * (2 if right is None else right) + 1) % VALUES


# Each step takes a random source and two tables. It returns a new table, and the function that computes the new
# table's rows from the rows of those two.


def filtered(chance, source, _):
    kept = chance.sample(range(VALUES), chance.randint(2, 5))
    return (
        source.filter(lambda value: value in kept),
        lambda rows, _: {key: value for key, value in rows.items() if value in kept},
    )


def mapped(chance, source, _):
    images = chance.choices(range(VALUES), k=VALUES)
    return source.map(lambda value: images[value]), lambda rows, _: {
        key: images[value] for key, value in rows.items()
    }


def joined(chance, left, right):
    how = chance.choice(["inner", "left", "outer"])

    def definition(lefts, rights):
        keys = {"inner": lefts.keys() & rights.keys(), "left": lefts, "outer": lefts | rights}[how]
        return {key: combine(lefts.get(key), rights.get(key)) for key in keys}

    return left.join(right, combine, how=how), definition


def joined_by_foreign_key(chance, left, right):
    how = chance.choice(["inner", "left"])

    def definition(lefts, rights):
        pairs = {key: (value, rights.get(key_of(value))) for key, value in lefts.items()}
        return {key: combine(*pair) for key, pair in pairs.items() if how == "left" or pair[1] is not None}

    return left.join(right, combine, how=how, on=key_of), definition


def counted(_chance, source, _):
    # A group that has lost its last row keeps the count 0.
    return (
        source.group_by(key_of, key="text").count().filter(lambda count: count > 0),
        lambda rows, _: dict(Counter(filter(None, map(key_of, rows.values())))),
    )


def greatest(_chance, source, _):
    return (
        source.group_by(key_of, key="text").max(),
        lambda rows, _: {key_of(value): value for value in sorted(rows.values()) if key_of(value)},
    )


def copied(chance, source, _):
    ways = [
        lambda: source.stored(f"copy-{chance.getrandbits(32)}"),
        source.repartition,
        lambda: source.to_stream().map_records(lambda record: record.value).to_table(),
    ]
    return chance.choice(ways)(), lambda rows, _: rows


STEPS = [*[filtered, joined] * 3, *[joined_by_foreign_key, copied] * 2, mapped, counted, greatest]


def random_graph(chance):
    """Return a topology that writes each table to a topic of its own, and the definition and inputs of each."""
    tables, definitions = [table(topic) for topic in TOPICS], []
    for _ in range(chance.randint(3, 7)):
        first = chance.choice([len(tables) - 1, chance.randrange(len(tables))])
        second = chance.randrange(len(tables))
        if chance.random() < 0.3:
            first, second = second, first
        result, definition = chance.choice(STEPS)(chance, tables[first], tables[second])
        tables.append(result)
        definitions.append((definition, first, second))
    outputs = [result.to(f"out-{number}", key="text") for number, result in enumerate(tables)]
    chance.shuffle(outputs)  # it decides the order in which a change reaches the steps
    return sum(outputs[1:], outputs[0]), definitions


def first_difference(seed):
    """Change the inputs of a seed's graph, and describe the first wrong table; None if there is none."""
    chance = random.Random(seed)
    topology, definitions = random_graph(chance)
    inputs = [{} for _ in TOPICS]
    written = [{} for _ in range(len(TOPICS) + len(definitions))]
    with TestDriver(topology, partitions=chance.choice([1, 1, 2])) as driver:
        for change in range(25):
            index, key = chance.randrange(len(TOPICS)), chance.choice(KEYS)
            inputs[index][key] = chance.choice([None, None, *range(VALUES)])
            driver.send(TOPICS[index], inputs[index][key], key=key)
            expected = [without_deleted(rows) for rows in inputs]
            for definition, first, second in definitions:
                expected.append(definition(expected[first], expected[second]))
            for number, rows in enumerate(written):
                rows.update(driver.read(f"out-{number}"))
                if without_deleted(rows) != expected[number]:
                    return f"seed {seed}, change {change}: table {number} is {rows}, not {expected[number]}"
            if chance.random() < 0.04:
                driver.restart()
    return None


def without_deleted(rows):
    return {key: value for key, value in rows.items() if value is not None}


@pytest.mark.parametrize(
    "first_seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(GRAPHS, 4000, GRAPHS))]
)
@pytest.mark.usefixtures("unnamed_steps")
def test_each_table_of_a_random_graph_has_the_rows_of_its_definition(first_seed):
    seeds = range(first_seed, first_seed + GRAPHS)
    assert list(filter(None, map(first_difference, seeds))) == []


@pytest.mark.usefixtures("unnamed_steps")
def test_a_row_is_deleted_if_its_table_reaches_a_join_directly_and_through_a_foreign_key():
    orders, shops = table("orders", "text"), table("shops", "text")
    live = orders.filter(lambda state: state != "cancelled").join(
        shops, lambda _, shop: shop, on=lambda _: "s"
    )
    driver = TestDriver(
        live.join(orders, lambda _, state: state).filter(lambda state: state == "open").to("out")
    )
    driver.send("shops", "Oslo", key="s")
    driver.send("orders", "open", key="o1")
    driver.send("orders", "cancelled", key="o1")
    assert driver.read("out") == [("o1", "open"), ("o1", None)]
