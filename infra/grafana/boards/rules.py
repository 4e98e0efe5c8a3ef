"""Gives the rules in infra/prometheus the dashboards' way of reading counters.

A rule opts in with a comment above its `expr`, which build.py then overwrites:

    # Generated from: sum by (region) (rate(dedup_lease_takeovers_total[5m]))
    expr: |

The comment is PromQL on one line. It may also use store_rate(), for a shared store's counter.
"""

import re
from textwrap import indent

from .promql import Window, counter_increase, counter_rate, store_counter_rate

FUNCTIONS = {"rate": counter_rate, "increase": counter_increase, "store_rate": store_counter_rate}
UNIT_SECONDS = {"m": 60, "h": 3_600, "d": 86_400}
STARTED = 'process_start_time_seconds{region!=""}'
RULE = re.compile(r"^( +)# Generated from: (.+)\n\1expr:.*\n(?:\1 .*\n)*", re.MULTILINE)
CALL = re.compile(rf"\b({'|'.join(FUNCTIONS)})\(([^\[]+)\[(\d+)([mhd])\]\)")


def _expand_call(call: re.Match[str]) -> str:
    function, series, number, unit = call.groups()
    window = Window(number + unit, str(int(number) * UNIT_SECONDS[unit]), STARTED)
    # The result needs no parentheses as the argument of an aggregation or as an operand of `or`.
    return "\n" + indent(FUNCTIONS[function](series, window), "  ") + "\n"


def _expand_rule(rule: re.Match[str]) -> str:
    margin, source = rule.groups()
    expr = re.sub(r"\n or \n +", "\n  or ", CALL.sub(_expand_call, source))
    return indent(f"# Generated from: {source}\nexpr: |\n{indent(expr, '  ')}\n", margin)


def expand(text: str) -> str:
    """Returns a rule file with its generated expressions up to date."""
    return RULE.sub(_expand_rule, text)
