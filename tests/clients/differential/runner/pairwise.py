"""Picks a few combinations of options that together contain every allowed pair of values."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, product

Options = Mapping[str, str]


def cover_pairs(choices: Mapping[str, Sequence[str]], allowed: Callable[[Options], bool]) -> Iterator[Options]:
    """Yields the allowed combination with the most new pairs, until none is left. The order depends only on the arguments."""
    candidates = [options for values in product(*choices.values()) if allowed(options := dict(zip(choices, values, strict=True)))]
    # Each pair is one bit, so that the search stays fast with tens of thousands of candidates.
    bits: dict[object, int] = {}
    masks = [sum(bits.setdefault(pair, 1 << len(bits)) for pair in combinations(options.items(), 2)) for options in candidates]
    uncovered = (1 << len(bits)) - 1
    while uncovered:
        gains = [(mask & uncovered).bit_count() for mask in masks]
        best = gains.index(max(gains))
        uncovered &= ~masks[best]
        yield candidates[best]
