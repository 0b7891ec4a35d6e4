"""Generates hot functions with Hypothesis: `python grammar.py SEED COUNT` prints them as JSON.

Each rule is a template, in which `<int>` stands for any expression of that kind. The functions keep to their
annotations, as mypy demands of real hot code. They have few variables, so that the parts of a statement often share one.
"""

import json
import re
import sys
from textwrap import indent

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

PARAMETERS = {
    "a": "int",
    "b": "int",
    "flag": "bool",
    "items": "list[int]",
    "data": "bytes",
    "box": "Box",
    "plain": "Plain",
    "thing": "object",
}


def rules(text: str) -> list[str]:
    return [rule.strip() for line in text.strip().splitlines() for rule in line.split(" ; ")]


LEAVES = {
    "int": rules(
        "<read> ; <read> ; <read> ; <read> ; <effect> ; <effect> ; <effect> ; <constant> ; <constant>"
    ),
    "read": rules(
        "a ; a ; a ; a ; b ; b ; box.number ; box.number ; box.child.number ; plain.number ; tick_count"
    ),
    "effect": rules("""
        (a := a + 1) ; (a := a + 2) ; (a := b) ; (a := 3) ; (b := a - 1) ; box.add() ; box.replace() ; box.replace()
        note(a) ; box.ticket ; plain.ticket ; len(plain) ; tick()
    """),
    "constant": rules("0 ; 1 ; (-2) ; LIMIT ; <edge>"),
    "bool": rules("flag ; flag ; box.flag ; box.flag ; True ; (flag := not flag) ; (box.replace() > 0)"),
    "list": rules("items ; items ; box.items ; box.items ; (items := [b, 2, 1])"),
    "dict": rules("box.table"),
    "bytes": rules("data ; data ; data ; box.data ; box.data ; b'\\x01\\x02\\xff' ; (data := box.data)"),
    "box": rules("box ; box ; box.child ; box.child ; replaced(box) ; (box := box.child)"),
    "any": rules("thing ; box.thing ; None ; 0.5 ; 'a' ; <int> ; <int> ; <bool> ; <list> ; (thing := [a])"),
    "edge": [
        f"({sign}((1 << {bits}) + {step}))"
        for bits in (7, 31, 32, 53, 63, 64, 92, 100)
        for sign in ("", "-")
        for step in (-1, 0, 1)
    ],
    "variable": rules("a ; a ; b"),
    "sign": rules("+ ; + ; + ; - ; - ; * ; // ; % ; & ; | ; ^"),
    "order": rules("< ; <= ; == ; != ; > ; >="),
    "error": rules("LookupError ; ZeroDivisionError ; (IndexError, ValueError)"),
}
"""The rules that do not lead deeper."""
BRANCHES = {
    "int": rules("""
        (<int> <sign> <int>) ; (<int> <sign> <int>) ; (<read> <sign> <effect>) ; (<int> <sign> <bool>) ; (-<int>) ; (~<int>)
        (<int> << min(<int>, 130)) ; (<int> >> <int>) ; (-<bool>) ; (<int> and <int>) ; (<int> or <int>)
        (<int> if <test> else <int>) ; (<variable> := <int>) ; (<int>).bit_length() ; abs(<int>) ; int(<bool>)
        min(<int>, <int>) ; max(<int>, <int>) ; max(<int>, <int>, <int>) ; sum(<list>) ; cast(int, <int>)
        len(<list>) ; len(<bytes>) ; <list>[<int>] ; <bytes>[<int>] ; <dict>[<int>] ; plain.numbers[<int>]
        <dict>.get(<int>, <int>) ; <dict>.pop(<int>, <int>) ; <dict>.setdefault(<int>, <int>) ; <list>.pop()
        <list>.pop(<int>) ; (<int>, <int>)[<int>] ; pair(<int>, <int>)[1] ; PAIR.unpack_from(<bytes>, <int>)[0]
        <box>.number ; <box>.ticket ; <box>.add(<int>) ; <box>.add(amount=<int>) ; note(<int>) ; mix(<int>)
        mix(<int>, <int>, third=<int>) ; mix(second=<int>, first=<int>) ; first_item(<list>, <box>, <int>)
    """),
    "bool": rules("""
        (<int> <order> <int>) ; (<int> <order> <int> <order> <int>) ; (<int> <order> <bool>) ; (<any> == <any>)
        (<int> <order> 9007199254740992.0) ; (<list> <order> <list>) ; ((<int>, <int>) <order> (<int>, <int>))
        (<any> is None) ; (<box> is <box>) ; (not <test>) ; bool(<test>) ; (<bool> and <bool>) ; (<bool> or <bool>)
        (<bool> ^ <bool>) ; (<int> in <list>) ; (<int> not in <dict>) ; (<int> in (<int>, <int>)) ; (<any> in plain)
        (<any> not in [<any>, <any>]) ; (<int> in <bytes>) ; (<int> in range(<int>, <int>))
        isinstance(<any>, int) ; isinstance(thing, Box | Plain) ; box.data.startswith(<bytes>, <int>)
    """),
    "test": rules("<bool> ; <bool> ; <int> ; <any> ; plain ; (<test> and <test>) ; (<test> or <test>)"),
    "list": rules("""
        [<int>, <int>] ; (<list> + <list>) ; <list>[<slice>] ; <list>[<slice>] ; [*<list>, <int>] ; sorted(<list>)
        list(<bytes>) ; (<list> or <list>) ; (<list> if <test> else <list>) ; <box>.items
        [<int> for item in items[:3]] ; [item + <int> for item in box.items[:3] if <test>]
        [a + box.number + box.add() for a in items[:2]] ; [item for item in (box.number, box.replace())]
    """),
    "bytes": rules("""
        <bytes>[<slice>] ; <bytes>[<slice>] ; bytes(<bytes>[<slice>]) ; bytes(<bytes>) ; (box.data + <bytes>)
        b''.join([<bytes>, <bytes>]) ; PAIR.pack(<int>, <int>) ; (<bytes> if <test> else <bytes>)
    """),
    "box": rules("<box>.child ; replaced(<box>) ; (<box> if <test> else <box>) ; Box(<int>, <box>)"),
    "any": rules("""
        <int> ; <int> ; <bool> ; <list> ; <list> ; bytes(<bytes>) ; (<any>, <any>) ; (<int>, <int>) ; [<any>, <any>]
        {<int>: <any>, <int>: <any>} ; f"{ <int> }-{ <bool> }" ; (<test> and <any>) ; (<any> or <any>)
        (<any> if <test> else <any>) ; (<int> / <int>) ; (<int> * 0.5) ; float(<int>) ; divmod(<int>, <int>)
        min(<int>, <bool>) ; pair(<int>, <int>) ; <dict>.get(<int>) ; keep(<any>, <any>) ; keep(<any>, named=<any>)
        keep(<int>, *<list>) ; plain[<any>] ; plain[<slice>] ; (thing.number if isinstance(thing, Box) else <any>)
        getattr(<any>, 'real', <any>) ; type(<any>).__name__ ; str(<int>) ; (<bool> + <bool>) ; (<test> and box.reset())
    """),
    "slice": rules(
        "<int>:<int> ; <read>:<effect> ; <read>:<effect> ; <int>: ; :<int> ; <int>:<int>:<int> ; <int>:None"
    ),
    "target": rules("<variable> ; <place> ; <place>"),
    # Early versions of Python 3.11 get `a, a = 1, 2` wrong.
    "targets": rules("a, b ; <place>, <target> ; <variable>, <place>"),
    "place": rules("""
        box.number ; <box>.number ; <list>[<int>] ; <dict>[<int>] ; plain.number ; plain.itself.number
    """),
    "simple": rules("""
        keep(<any>) ; keep(<any>) ; keep(<int>) ; keep(<bool>) ; keep(<list>) ; keep(bytes(<bytes>)) ; <variable> = <int>
        <target> = <int> ; <target> <sign>= <int> ; <target> <sign>= <int> ; <target> = <target> = <int>
        <targets> = <int>, <int> ; <targets> = pair(<int>, <int>) ; a, b = <list>
        flag = <bool> ; box.flag |= <bool> ; thing = <any> ; items = <list> ; data = <bytes> ; box = <box>
        <box>.items = <list> ; <box>.thing = <any> ; box.items, items = items, <list> ; items += [<int>]
        <box>.items += [<int>] ; box.data += <bytes> ; <list>[<slice>] = [<int>] ; del <list>[<int>] ; del <list>[<slice>]
        del <dict>[<int>] ; <list>.append(<int>) ; <list>.extend([<int>, <int>]) ; <list>.insert(<int>, <int>)
        keep(<list>[<slice>]) ; keep(bytes(<bytes>[<slice>])) ; keep(<list>[<slice>], bytes(<bytes>[<slice>]))
        <list>.clear() ; plain.numbers.append(<int>) ; assert <test>, <any> ; <box>.reset()
    """),
    "step": rules("""
        <variable> <sign>= <variable> ; <variable> += <variable> ; a, b = b, a <sign> b ; box.number += box.number
        a = (a <sign> 1) <sign> a ; <variable> <sign>= <edge> ; a = mix(a, b) ; a -= -a
    """),
    "statement": [
        *["<simple>"] * 22,
        "if <test>:\n <block>\nelse:\n <simple>",
        "if <test>:\n raise ValueError(<any>)",
        "if <test>:\n late = <int>\nkeep(late)",
        "if isinstance(thing, Box) and <test>:\n keep(thing.number, thing.add(<int>))",
        "try:\n <block>\nexcept <error>:\n <simple>\nelse:\n <simple>",
        "for <variable> in range(<int> % 3, <int> % 5):\n <block>",
        "for b in range(min(<int>, 4)):\n <block>",
        "for b in range(min(<int>, 3), max(<int>, -3), -2):\n keep(b)",
        "for b in reversed(range(<int> % 3, <int> % 5)):\n keep(b)",
        "for a, b in enumerate(<list>[:3]):\n <block>",
        "for <variable> in (<int>, <int>):\n <block>",
        "for a, b in <dict>.items():\n <block>",
        "for b in <bytes>[:3]:\n if <test>:\n  break\n <simple>\nelse:\n <simple>",
        "count = 0\nwhile <test> and count < 3:\n count += 1\n if <test>:\n  continue\n <simple>",
        "for _ in range(2):\n keep(data[<int>], data[a], data[0], data[1], data[-1])\n <simple>",
        *["for _ in range(140):\n <step>"] * 3,
    ],
    "block": ["<simple>", "<simple>", "<simple>\n<simple>", "if <test>:\n <simple>"],
}
FLAT_KINDS = {"test", "slice", "target", "targets", "place", "simple", "step", "statement", "block"}
"""The kinds that do not count as a level of an expression."""
RESULTS = {"object": "<any>", "int": "<int>", "bool": "<bool>", "tuple[int, int]": "<int>, <int>"}


def expanded(template: str, depth: int, random) -> str:
    """Replace each placeholder by one of its rules. `depth` is the number of levels that expressions may still have."""

    def replacement(match: re.Match) -> str:
        margin, kind = match[1] or "", match[2]
        if kind in FLAT_KINDS:
            choices = BRANCHES[kind] if depth or kind != "test" else ["<bool>", "<int>", "<any>"]
            rule, levels = random.choice(choices), depth - (kind == "test" and depth > 0)
        elif kind in BRANCHES and depth and random.random() < 0.3 + 0.25 * depth:
            rule, levels = random.choice(BRANCHES[kind]), depth - 1
        else:
            rule, levels = random.choice(LEAVES[kind]), 0
        return indent(expanded(rule, levels, random), margin)

    return re.sub(r"(?m)(^ +)?<(\w+)>", replacement, template)


@st.composite
def functions(draw) -> str:
    """Return the source of a function, with NAME for its name."""
    # Hypothesis's own choices favour variations of one example, of which each would have to be compiled.
    random = draw(st.randoms(use_true_random=True))
    result = random.choice([*RESULTS, "None", "None", "None", "None"])
    body = expanded("<statement>", random.choice([0, 1, 1, 2]), random)
    if variables := [
        name for name in ("a", "b", "flag", "items", "thing") if re.search(rf"\b{name}\b", body)
    ]:
        body += f"\nkeep({', '.join(variables)})"
    if result != "None":
        body += expanded(f"\nreturn {RESULTS[result]}", 1, random)
    parameters = [
        f"{name}: {kind}" for name, kind in PARAMETERS.items() if re.search(rf"(?<!\.)\b{name}\b", body)
    ]
    return f"@hot\ndef NAME({', '.join(parameters)}) -> {result}:\n{indent(body, ' ')}\n"


def batch(seed_number: int, count: int) -> dict[str, str]:
    """Return the sources of about `count` different functions, by name."""
    sources: dict[str, None] = {}

    @seed(seed_number)
    @settings(
        max_examples=count,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(functions())
    def collect(source: str) -> None:
        sources[source] = None

    collect()
    return {f"case_{index}": source.replace("NAME", f"case_{index}") for index, source in enumerate(sources)}


if __name__ == "__main__":
    print(json.dumps(batch(int(sys.argv[1]), int(sys.argv[2]))))
