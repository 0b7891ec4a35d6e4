"""Continuous queries: materialized views and INSERT INTO, kept up to date by stream applications.

`catalog.py` stores the definitions, and `runner.py` runs an application for each. `planner.py` compiles a query into
that application's topology, in these passes:

1. `duckdb_tree.py` turns DuckDB's syntax tree into the typed nodes of `nodes.py`.
2. `simplification.py` rewrites some forms into cheaper ones. `checks.py` refuses what cannot run continuously.
3. `selects.py` plans each clause, with a module for each construct. `sources.py` plans the tables.
4. `outputs.py` adds the step that writes the result.

A query with state runs in one task, and commits only at the cuts that `cuts.py` chooses.

Apart from the plan, `dialect/` finds where a query differs from the database that its tables come from.

The planner's terms are:

    step         an operator of the topology; see `steps.py`, `group_steps.py` and `threshold_steps.py`
    flow         the output of a step: rows that are added or retracted (removed again)
    batch        the records or rows that a step works on at once; see `batches.py`
    packed row   a row as it travels and is stored: a JSON object of texts
    evaluation   a function with which a step has DuckDB run one query over batches of packed rows
    relation     the plan of a part of the query: a flow, and a row-by-row query that is yet to be applied to it
    KEY          the hidden column by which rows are grouped or joined
    regroup      the step from which on rows meet by their KEY; it only has a name, and passes them on

The modules draw a plan as a tree. Each step is named after the function that builds it, has its name or that of its
store in brackets, and has its inputs indented below it. The tests compare these drawings with the real plans.
"""
