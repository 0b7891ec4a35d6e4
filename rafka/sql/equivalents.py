"""The advice that follows DuckDB's error for a function or an operator which PostgreSQL or MySQL has."""

import re

import duckdb

EQUIVALENTS = {
    "date_format": "strftime(x, '%Y-%m-%d %H:%M:%S')",
    "to_date": "strptime(x, '%d.%m.%Y')::DATE",
    "str_to_date": "strptime(x, '%d.%m.%Y')",
    "to_number": "replace(x, ',', '')::DECIMAL(38, 2)",
    "date_bin": "time_bucket(INTERVAL 15 MINUTE, x, origin)",
    "make_interval": "to_months(months) + to_days(days) + to_seconds(seconds)",
    "justify_interval": "normalized_interval(x)",
    "unix_timestamp": "epoch(x)",
    "from_unixtime": "to_timestamp(x)",
    "convert_tz": "x AT TIME ZONE 'UTC' AT TIME ZONE 'Europe/Oslo'",
    "timestampdiff": "date_sub('day', earlier, later)",
    "json_arrayagg": "json_agg(x ORDER BY id)",
    **dict.fromkeys(
        ("json_object_agg", "jsonb_object_agg", "json_objectagg"),
        "to_json(map(list(name ORDER BY name), list(x ORDER BY name)))",
    ),
    **dict.fromkeys(("json_array_elements", "jsonb_array_elements"), "unnest(x::JSON[])"),
    **dict.fromkeys(("json_array_elements_text", "jsonb_array_elements_text"), "unnest(x ->> '$[*]')"),
    **dict.fromkeys(("json_object_keys", "jsonb_object_keys"), "unnest(json_keys(x))"),
    **dict.fromkeys(("json_typeof", "jsonb_typeof"), "json_type(x)"),
    "jsonb_extract_path": "x -> '$.a.b'",
    **dict.fromkeys(("jsonb_extract_path_text", "json_unquote"), "x ->> '$.a.b'"),
    "json_length": "json_array_length(x)",
    "jsonb_each": "json_each(x)",
    "jsonb_set": "json_merge_patch(x, json_object('name', id))",
    "initcap": "upper(left(x, 1)) || lower(substr(x, 2)) for one word",
    "regexp_match": "regexp_extract(x, '(a+)', 1)",
    "regexp_substr": "regexp_extract(x, 'a+')",
    "regexp_like": "regexp_matches(x, 'a+')",
    "regexp_count": "len(regexp_extract_all(x, 'a+'))",
    "substring_index": "split_part(x, ',', 1)",
    "locate": "strpos(x, 'a')",
    "array_remove": "list_filter(x, lambda element: element IS DISTINCT FROM 1)",
    "div": "x // id",
    "width_bucket": "floor((x - 0) / 10) + 1 for buckets of 10 from 0",
}
"""What to write in place of each function."""
_BY_MESSAGE = {
    "applied to lists, structs and NULL, not VARCHAR": "In place of an array in quotes, write ARRAY['a', 'b']",
    "argument types 'to_timestamp(VARCHAR,": "In place of to_timestamp, write strptime(x, '%Y-%m-%d %H:%M')",
    "argument types '+(DATE, BIGINT)": "Cast the number of days to INTEGER",
    "argument types '-(DATE, BIGINT)": "Cast the number of days to INTEGER",
    "@>(JSON": "For JSON, write the pattern in quotes, as in x @> '{\"a\": 1}', or compare the fields with ->>",
    'syntax error at or near "#': "In place of #> and #>>, write x -> '$.a.b' and x ->> '$.a.b'",
    'syntax error at or near "?': "In place of the operator ?, write json_exists(x, 'name')",
}
"""The advice for other errors, by a part of their messages."""
_FUNCTION = re.compile(r"Function with name (\S+) does not exist")


def advice_for(error: BaseException) -> str:
    """Return a line to append to an error's message, or "" if there is no advice."""
    message = str(error)
    if isinstance(error, duckdb.BinderException) and "(BLOB" in message:
        return "\nTo read the bytes of a schema as base64, add --as-text bytes."
    if (match := _FUNCTION.search(message)) and (name := match[1].lower()) in EQUIVALENTS:
        return f"\nIn place of {name}, write {EQUIVALENTS[name]}."
    return next((f"\n{advice}." for part, advice in _BY_MESSAGE.items() if part in message), "")
