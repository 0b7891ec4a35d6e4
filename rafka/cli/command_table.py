"""The subcommands of `rafka`. Their summaries stand here, so that `rafka --help` imports none of their modules."""

from typing import NamedTuple


class CommandEntry(NamedTuple):
    """Where a command is defined, as `module:attribute` below `rafka.cli`, and what help says of it."""

    location: str
    summary: str


GROUPS = {
    "Get started": {
        "run": CommandEntry("node.run:run", "Run a broker."),
        "produce": CommandEntry("records.produce:produce", "Send records to a topic."),
        "consume": CommandEntry("records.consume:consume", "Print the records of topics."),
        "sql": CommandEntry("sql.command:sql", "Query topics with SQL."),
        "console": CommandEntry("web.console:console", "Serve the web console."),
        "init": CommandEntry("init.command:init", "Write the files of a working project."),
        "up": CommandEntry("up.command:up", "Run a project: its broker, topics, views and programs."),
    },
    "Topics and groups": {
        "topic": CommandEntry("topic.commands:topic", "Create, inspect, configure, trim and delete topics."),
        "group": CommandEntry("group.commands:group", "Inspect, configure and delete groups, and reset offsets."),
        "txn": CommandEntry("txn.commands:txn", "Inspect and abort transactions."),
        "erase": CommandEntry("topic.erase:erase", "Remove a person's records from topics and their copies."),
        "why": CommandEntry("records.why:why", "Show what happened to one record."),
        "dead-letters": CommandEntry("records.dead_letters:dead_letters", "List, read and redrive dead letters."),
        "receipt": CommandEntry("receipts.receipt:receipt", "Get the signed proof that a record is in a topic."),
        "verify": CommandEntry("receipts.verify:verify", "Check a receipt without a broker."),
    },
    "Security and tenants": {
        "user": CommandEntry("user.commands:user", "Manage users and delegation tokens."),
        "acl": CommandEntry("acl.commands:acl", "Decide what each user may do."),
        "quota": CommandEntry("quota.commands:quota", "Limit the rates of users, clients and addresses."),
        "tenant": CommandEntry("tenant.commands:tenant", "Create, inspect and delete tenants."),
        "audit": CommandEntry("audit.commands:audit", "Show and verify the audit log."),
        "tls": CommandEntry("node.tls:tls", "Create certificates for development."),
        "key": CommandEntry("node.key:key", "Create and inspect keys for encryption at rest."),
    },
    "Configuration as code": {
        "plan": CommandEntry("contents.commands:plan", "Show how a cluster differs from its files."),
        "apply": CommandEntry("contents.commands:apply", "Make topics, users and more match their files."),
        "export": CommandEntry("contents.commands:export", "Print a cluster's contents for `rafka apply`."),
    },
    "Integration and stream processing": {
        "registry": CommandEntry("web.apis:registry", "Serve a schema registry."),
        "http": CommandEntry("web.apis:http", "Serve records and topics over HTTP."),
        "connect": CommandEntry("connect.commands:connect", "Move records between topics and other systems."),
        "transform": CommandEntry("transform.commands:transform", "Filter, map and route records with WebAssembly."),
        "streams": CommandEntry("streams.commands:streams", "Run, draw, upgrade and reset stream processors."),
        "worker": CommandEntry("worker.commands:worker", "Run background jobs, and see their states."),
        "compare": CommandEntry("results.commands:compare", "Compare a view, sink or captured topic with its input."),
        "rebuild": CommandEntry("results.commands:rebuild", "Rebuild the result of a view, pipeline or application."),
    },
    "Monitoring and diagnostics": {
        "health": CommandEntry("health:health", "Check cluster health, or wait until it is healthy."),
        "top": CommandEntry("top:top", "Show which clients, topics and tasks load the brokers."),
        "lineage": CommandEntry("lineage:lineage", "Show what reads and writes each topic."),
        "metrics": CommandEntry("broker.metrics:metrics", "Write Grafana dashboards and Prometheus alert rules."),
        "slo": CommandEntry("slo.commands:slo", "Measure availability and latency, and report them."),
        "cost": CommandEntry("cost.command:cost", "Estimate what topics and tenants cost in a month."),
        "bench": CommandEntry("bench.command:bench", "Measure a cluster's throughput and latency."),
        "bundle": CommandEntry("bundle.command:bundle", "Collect diagnostics for a bug report."),
    },
    "Backup and disaster recovery": {
        "backup": CommandEntry("backup.commands:backup", "Back up a running cluster to an object store."),
        "restore": CommandEntry("backup.restore:restore", "Restore a node or a cluster to a point in time."),
        "mirror": CommandEntry("mirror.commands:mirror", "Follow topics of another cluster, and fail over."),
        "migrate": CommandEntry("mirror.migrate:migrate", "Prepare a migration from Apache Kafka."),
    },
    "Cluster administration": {
        "broker": CommandEntry("broker.commands:broker", "List brokers, their settings and their disk usage."),
        "balance": CommandEntry("balance.command:balance", "Balance partitions across brokers, or drain a broker."),
        "quorum": CommandEntry("quorum:quorum", "Show and change the voters of the metadata quorum."),
        "upgrade": CommandEntry("cluster.upgrade:upgrade", "Check, finalize or roll back an upgrade."),
        "feature": CommandEntry("feature:feature", "Show and change the cluster's feature levels."),
        "unregister": CommandEntry("unregister:unregister", "Unregister nodes that will not return."),
    },
    "Deployment and local storage": {
        "cluster": CommandEntry("cluster.commands:cluster", "Run a local cluster for development and testing."),
        "operator": CommandEntry("operator.command:operator", "Run the clusters of a Kubernetes namespace."),
        "doctor": CommandEntry("node.doctor:doctor", "Check whether this machine suits a broker."),
        "format": CommandEntry("node.storage:format_", "Format a data directory for a node of a cluster."),
        "random-uuid": CommandEntry("node.storage:random_uuid", "Print an id for a cluster or a directory."),
        "log": CommandEntry("node.log:log", "Dump, verify and repair log segments without a broker."),
    },
    "Simulation and debugging": {
        "sim": CommandEntry("sim.commands:sim", "Simulate a broker under faults, from a seed."),
        "replay": CommandEntry("sim.replay:replay", "Replay a recording of a broker."),
        "check": CommandEntry("sim.check:check", "Check a history of client operations for anomalies."),
    },
    "Command-line setup": {
        "profile": CommandEntry("profile.commands:profile", "Save connection profiles, and switch between them."),
        "plugin": CommandEntry("plugin.commands:plugin", "Write, list and test plug-ins."),
        "completion": CommandEntry("completion:completion", "Print a completion script for a shell."),
    },
}  # fmt: skip
"""The commands under the headings that `rafka --help` shows."""
COMMANDS = {name: entry for group in GROUPS.values() for name, entry in group.items()}
