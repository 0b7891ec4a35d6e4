"""Hints for the commands and options of Kafka's tools, kcat and rpk. Imported only after a usage error."""

import re
from collections.abc import Sequence
from difflib import get_close_matches

import click

COMMANDS = {
    # Kafka's tools, without `kafka-` and `.sh`
    "server-start": "run --config FILE",
    "storage": "format",
    "storage random-uuid": "random-uuid",
    "topics --create": "topic create NAME -p N",
    "topics --list": "topic list --names --internal",
    "topics --describe": "topic describe NAME",
    "topics --describe --under-replicated-partitions": "health",
    "topics --alter": "topic alter NAME -p N",
    "topics --delete": "topic delete NAME",
    "get-offsets": "topic describe NAME",
    "configs": "topic config NAME --set KEY=VALUE",
    "configs groups": "group config NAME --set KEY=VALUE",
    "configs brokers": "broker config ID",
    "configs brokers --alter": "broker config ID --set KEY=VALUE",
    "configs brokers --alter --entity-default": "broker config --set KEY=VALUE",
    "configs --user": "user create NAME",
    "configs users": "user create NAME",
    "acls": "acl",
    "transactions": "txn",
    "delegation-tokens": "user token",
    "delegation-tokens --create": "user token create",
    "delete-records": "topic trim NAME -p N --offset N",
    "log-dirs": "broker disks",
    "console-producer": "produce TOPIC",
    "console-consumer": "consume TOPIC",
    "avro-console-producer": "produce TOPIC --registry URL --schema FILE",
    "avro-console-consumer": "consume TOPIC --registry URL",
    "consumer-groups": "group",
    "consumer-groups --list": "group list",
    "consumer-groups --describe": "group describe NAME",
    "consumer-groups --describe --all-groups": "group describe --all",
    "consumer-groups --reset-offsets": "group reset-offsets NAME",
    "consumer-groups --delete": "group delete NAME",
    "consumer-groups --delete-offsets": "group delete-offsets NAME -t TOPIC",
    "reassign-partitions": "balance",
    "leader-election": "balance",
    "metadata-quorum": "quorum describe",
    "metadata-quorum add-controller": "quorum add ID",
    "metadata-quorum remove-controller": "quorum remove ID",
    "features describe": "feature list",
    "features upgrade": "feature upgrade",
    "features downgrade": "feature downgrade",
    "cluster unregister": "unregister ID",
    "dump-log": "log dump DIRECTORY --records",
    "producer-perf-test": "bench",
    "consumer-perf-test": "bench",
    "e2e-latency": "bench",
    # kcat
    "-L": "broker list` or `rafka topic list",
    "-Q": "topic describe NAME",
    "-P": "produce TOPIC",
    "-C": "consume TOPIC --from-beginning",
    "-G": "consume TOPIC -g GROUP",
    # rpk
    "topic produce": "produce TOPIC",
    "topic consume": "consume TOPIC --from-beginning --json",
    "topic add-partitions": "topic alter NAME -p TOTAL",
    "topic alter-config": "topic config NAME --set KEY=VALUE",
    "topic trim-prefix": "topic trim NAME --offset N -p N",
    "group seek": "group reset-offsets NAME --to-earliest --execute",
    "group offset-delete": "group delete-offsets NAME -t TOPIC",
    "cluster info": "broker list",
    "cluster health": "health",
    "cluster logdirs": "broker disks --topics",
    "profile create": "profile add NAME -b HOST:PORT",
    "container": "cluster",
    "container start": "cluster up -n N",
    # other servers
    "start": "run",
    "serve": "run",
}
"""Rafka's equivalent of each command of another tool.

A key is the other command's first word, followed by words that must appear anywhere after it.
"""
PROGRAMS = ("kcat", "kafkacat", "rpk")
TOOLS = {"topic": "topics", "group": "consumer-groups", "groups": "consumer-groups", "feature": "features"}
TOOLS |= {"quorum": "metadata-quorum"}
"""For some of Rafka's commands, the Kafka tool whose options users often type after it."""

OPTIONS = {
    "consume": {
        "-c --max-messages --num": "use -n",
        "-J": "use --json",
        "-G": "use -g",
        "-K": r"use --keys, or -f '%k:%s\n'",
        "-D": r"use -f, as in -f '%s\0'",
        "-O": "use --places",
        "-C -q -u": "leave it out",
        "-s --value-format --use-schema-registry": "use --registry URL, with --decode or --decode-keys",
        "--timeout-ms": "use --timeout, as in --timeout 500ms",
        "--isolation-level": "use --isolation; its default is read_committed",
        "--read-committed": "leave it out: that is the default",
        "--include --whitelist": "use --regex, and the pattern as an argument",
        "--property --formatter --formatter-property": "use --keys, --headers, --timestamps, --places or -f",
    },
    "produce": {
        "-P": "leave it out",
        "-l": "use --file",
        "-Z --tombstone": "use --null ''",
        "--compression-codec": "use -z",
        "--request-required-acks": "use --acks",
        "-s --schema-id --value-format": "use --registry URL and --schema",
        "--property --reader-property": "use -K for keys, -H for headers, --null for null",
    },
    "topic create": {"--replicas": "use --replication-factor or -r", "--topic-config": "use --config or -c"},
    "topic list": {"--exclude-internal": "leave it out"},
    "topic describe": {"--under-replicated-partitions --unavailable-partitions": "use `rafka health`"},
    "topic alter": {
        "--config -c --add-config --set": "use `rafka topic config NAME --set KEY=VALUE`",
        "--delete-config": "use `rafka topic config NAME --delete KEY`",
        "--num -n": "use -p, with the new total",
    },
    "topic trim": {"--offset-json-file": "use -p N --offset N"},
    "config": {
        "--config -c --add-config": "use --set KEY=VALUE",
        "--delete-config": "use --delete KEY",
        "--describe --alter --all --entity-type --entity-default": "leave it out",
        "--entity-name": "the name is an argument",
    },
    "group describe": {"--members --offsets --state --verbose": "leave it out"},
    "group reset-offsets": {
        "--to": "use --to-earliest, --to-latest or --to-datetime",
        "--to-file": "use --from-file",
        "--by-duration": "use --to-datetime with an age, such as 15m",
        "--topics": "use -t TOPIC, once for each topic",
        "--all-groups": "name one group; `rafka group list` shows them",
    },
    "quorum describe": {"--replication --status": "leave it out"},
    "health": {"--under-replicated-partitions --unavailable-partitions": "leave it out"},
    "balance": {
        "--election-type --generate --reassignment-json-file": "leave it out: the command makes its own plan"
    },
    "broker disks": {"--aggregate-into": "use --topics"},
    "user create": {
        "--user --entity-name": "the name is an argument",
        "--add-config": "leave it out: the command asks for the password",
    },
    "unregister": {"--id": "the id is an argument"},
    "log dump": {"--files": "the files are arguments", "--print-data-log": "use --records"},
}
"""Hints for options of other tools, by the last words of Rafka's command and then by the space-separated options."""
ACTIONS = (
    "--create",
    "--list",
    "--describe",
    "--alter",
    "--delete",
    "--reset-offsets",
    "--delete-offsets",
    "-L",
    "-Q",
)
"""The options by which other tools choose what to do."""
BOOTSTRAP_NAMES = ("--bootstrap-server", "--bootstrap-servers", "--broker-list", "--brokers")
CONFIG_NAMES = (
    "--producer.config",
    "--consumer.config",
    "--producer-property",
    "--consumer-property",
    "--security-protocol",
    "--sasl-mechanism",
    "-F",
    "-X",
)
TARGET_NAMES = ("-b", "--bootstrap", "--profile", "--command-config", "--retry-for", "--json")
ARGUMENT_NAMES = {"--topic": "topic", "-t": "topic", "--group": "group", "-g": "group"}
"""Options of other tools that are arguments here."""
TAKES = {"topic": "topic", "produce": "topic", "consume": "topic", "group": "group"}
"""The argument of each top-level command and of its subcommands."""
OFFSETS = {
    "beginning|earliest|start|oldest": "use --from-beginning",
    "end|latest|newest": "leave the option out to start at the end",
    "stored": "use --group",
    r"-(\d+)": r"use --last \1",
    r"s?@(.+)": r"use --since \1",
    r"e@(.+)": r"use --until \1",
    ":end": "use --to-end",
}
"""Hints for the values that kcat, rpk and Kafka's consumer take as an offset, by regular expression."""


def command_hint(name: str, known: Sequence[str], words: Sequence[str]) -> str:
    """Return the text to append to the error for an unknown command. `words` is the whole command line."""
    if ours := _equivalent(words):
        return f" Use `rafka {ours}`."
    if name in PROGRAMS:
        return f" Leave out '{name}'."
    following = words[words.index(name) + 1 :] if name in words else ()
    if name in ("create", "delete", "describe", "list", "alter") and following:
        subject = following[0].removesuffix("s")
        if subject in known:
            return f" The subject comes first, as in `rafka {subject} {name}`."
    near = get_close_matches(_tool(name), known)
    return f" Did you mean {' or '.join(near)}?" if near else ""


def option_hint(ctx: click.Context, option: str, words: Sequence[str]) -> str | None:
    """Return the advice for an option that a command does not have, if there is some."""
    if isinstance(ctx.command, click.Group):
        if ours := _equivalent(words):
            return f"use `rafka {ours}`"
        if option in TARGET_NAMES or option in BOOTSTRAP_NAMES:
            ours = "-b" if option in BOOTSTRAP_NAMES else option
            argument = "" if ours == "--json" else " …"
            return f"options follow the command, as in `rafka topic list {ours}{argument}`"
    for command, hints in OPTIONS.items():
        for options, hint in hints.items():
            if ctx.command_path.endswith(f" {command}") and option in options.split():
                return hint
    if option in ACTIONS and ctx.parent is not None:
        return f"the command says what to do, and `{ctx.parent.command_path} --help` lists the commands"
    names = {parameter.name for parameter in ctx.command.params}
    if option in BOOTSTRAP_NAMES and "bootstrap" in names:
        return "use --bootstrap or -b"
    if option in CONFIG_NAMES and "command_config" in names:
        return "client properties go in a file, with --command-config"
    noun = ARGUMENT_NAMES.get(option)
    has_argument = any(isinstance(parameter, click.Argument) for parameter in ctx.command.params)
    if noun and has_argument and noun == TAKES.get(ctx.find_root().invoked_subcommand or ""):
        return f"the {noun} is an argument, as in `{ctx.command_path} my-{noun}`"
    return None


def offset_hint(text: str) -> str | None:
    """Return the advice for a value of `consume -o` that is a start in another tool."""
    for pattern, hint in OFFSETS.items():
        if match := re.fullmatch(pattern, text):
            return match.expand(hint)
    return None


def _tool(word: str) -> str:
    return word.removeprefix("kafka-").removesuffix(".sh")


def _equivalent(words: Sequence[str]) -> str | None:
    """Return Rafka's command for the row of COMMANDS that shares most words with a command line."""
    if words and words[0] in PROGRAMS:
        words = words[1:]
    if not words:
        return None
    matches = [key for key in COMMANDS if _matches(key, words)]
    if not matches:
        return None
    return COMMANDS[max(matches, key=lambda key: len(key.split()))]


def _matches(key: str, words: Sequence[str]) -> bool:
    """Return whether a command line is the other tool's command that a key of COMMANDS describes."""
    command, *required = key.split()
    first, *rest = words
    if not set(required).issubset(rest):
        return False
    if first.startswith("-"):  # kcat has no command: its mode may follow other options
        return command.startswith("-") and command in words
    if first in TOOLS and not required:  # a bare key would answer every misspelt subcommand
        return False
    return command in (_tool(first), TOOLS.get(first))
