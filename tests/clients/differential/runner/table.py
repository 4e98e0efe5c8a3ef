"""Writes the results of a whole run into the reference page."""

from collections.abc import Iterable, Sequence

from .frameworks import FRAMEWORKS
from .properties import Result

BEGIN, END = "<!-- python:begin -->\n", "<!-- python:end -->"
NEW_KEY_NOTE = (
    "† A 500 is [stored and replayed](http-idempotency.md#key-sources), so the sender has to retry it with a new key. "
    "To retry with the same key, add 500 to the middleware's `release_on`."
)


def with_table(page: str, results: Sequence[Result]) -> str:
    before, _, rest = page.partition(BEGIN)
    return before + BEGIN + "\n".join(_lines(results)) + "\n" + rest[rest.index(END) :]


def _lines(results: Sequence[Result]) -> Iterable[str]:
    yield "| Framework | Option | Values that pass | Values refused at startup |"
    yield "|---|---|---|---|"
    for framework in FRAMEWORKS:
        own = [result for result in results if result.setup.framework is framework]
        label = f"{framework.name} ({len(own)} set-ups)"
        for option, values in framework.choices.items():
            passed, refused = [], []
            for value in values:
                matching = [result for result in own if result.setup.options[option] == value]
                refusals = sum(result.refusal is not None for result in matching)
                if refusals < len(matching):
                    marked = option == "integration" and any(result.needed_new_key for result in matching)
                    passed.append(f"{value} †" if marked else value)
                if refusals:
                    refused.append(value if refusals == len(matching) else f"{value} (in some set-ups)")
            yield f"| {label} | {option} | {'; '.join(passed)} | {'; '.join(refused) or 'none'} |"
            label = ""
    if any(result.needed_new_key for result in results):
        yield f"\n{NEW_KEY_NOTE}"
