"""Finds the signatures that differ only in values. The result does not depend on their order.

Only signatures with the same level and punctuation are compared. A place holds a value if the
message introduces it as a name, or if enough signatures differ only there. For example,
``cache cleared in paris`` stays as it is. Once four cities have appeared in that place, they form
the template ``cache cleared in <*>``.
"""

from collections import Counter, defaultdict
from collections.abc import Generator, Iterable, Sequence

from millstream_server.logs.patterns.signatures import Signature
from millstream_server.logs.patterns.vocabulary import (
    VARIANTS_MIN,
    holds_reason,
    roles,
    states_outcome,
)
from millstream_server.logs.patterns.words import WILDCARD, Phrase, Words, with_wildcards

#: A computation that yields after each small step, so that its caller can pause it.
type Steps[T] = Generator[None, None, T]

# This many values can change together, such as a city and its country.
_JOINT_VALUES_MAX = 4
_VAGUE_VARIANTS_MIN = 24
# A template with this many words takes in a signature that has a word in place of one wildcard.
_ABSORBING_WORDS_MIN = 3


def clusters_of(signatures: Iterable[Signature]) -> Steps[list[list[Signature]]]:
    """Divide distinct signatures into clusters."""
    clusters = []
    families: dict[tuple[str, Words], list[Signature]] = defaultdict(list)
    for signature in signatures:
        if signature.is_exception:
            clusters.append([signature])
        else:
            families[signature.level, Phrase.of(signature.text).gaps].append(signature)
        yield
    for members in families.values():
        clusters += (
            (yield from _SignatureFamily().clusters(members)) if len(members) > 1 else [members]
        )
    return clusters


def template_of(cluster: Sequence[Signature]) -> Steps[Phrase]:
    """Return the most specific template that matches all signatures of a cluster."""
    gaps, words = Phrase.of(cluster[0].text)
    for signature in cluster[1:]:
        pairs = zip(words, Phrase.of(signature.text).words, strict=True)
        words = tuple([word if word == other else WILDCARD for word, other in pairs])
        yield
    return Phrase(gaps, words)


def variants_needed(template: Words, places: Sequence[int]) -> int:
    """Return how many signatures must differ in some places to justify wildcards there. A template
    that says little, such as ``<*> failed``, needs more, and so does the place of a reason."""
    if any(holds_reason(template, place) for place in places):
        return _VAGUE_VARIANTS_MIN
    telling = sum(word != WILDCARD and not states_outcome(word) for word in template)
    is_specific = telling >= 2 * (len(places) + (0 in places)) - 1
    return VARIANTS_MIN if is_specific else _VAGUE_VARIANTS_MIN


class _SignatureFamily:
    """Merges signatures with the same level and punctuation."""

    def __init__(self) -> None:
        self._members: dict[Words, list[Signature]] = defaultdict(list)
        # The places of each template that may become wildcards, as bits.
        self._open: dict[Words, int] = defaultdict(lambda: -1)

    def clusters(self, signatures: list[Signature]) -> Steps[list[list[Signature]]]:
        shared: dict[str, str] = {}
        for signature in signatures:
            gaps, words = Phrase.of(signature.text)
            names, others = roles(gaps, words)
            template = with_wildcards(tuple(map(shared.setdefault, words, words)), names)
            self._members[template].append(signature)
            self._open[template] &= sum(1 << place for place in others)
            yield
        yield from self._merge_single_places()
        count = len(self._members)
        for replaced in range(2, _JOINT_VALUES_MAX + 1):
            yield from self._merge_rarest_words(replaced)
        if len(self._members) < count:
            yield from self._merge_single_places()
        yield from self._absorb()
        return list(self._members.values())

    def _merge_single_places(self) -> Steps[None]:
        """Merge the templates that differ in one place, the most diverse place first."""
        diversity = {}
        for place in range(len(next(iter(self._members)))):
            diversity[place] = len({words[place] for words in self._members})
            yield
        for place in sorted(diversity, key=lambda place: -diversity[place]):
            variants = defaultdict(list)
            for words in self._members if diversity[place] > 1 else ():
                if self._open[words] >> place & 1:
                    variants[with_wildcards(words, [place])].append(words)
                yield
            for template, similar in variants.items():
                if len(similar) > 1 and len(similar) >= variants_needed(template, [place]):
                    yield from self._merge(template, similar)

    def _merge_rarest_words(self, replaced: int) -> Steps[None]:
        """Merge the templates that are equal without their rarest words."""
        if len(self._members) < VARIANTS_MIN:
            return
        frequencies: list[Counter[str]] = []
        for place in range(len(next(iter(self._members)))):
            frequencies.append(Counter([words[place] for words in self._members]))
            yield
        diverse = [place for place, seen in enumerate(frequencies) if len(seen) >= VARIANTS_MIN]
        variants = defaultdict(list)
        for words in self._members:
            is_open = self._open[words]
            ranked = [(frequencies[at][words[at]], at) for at in diverse if is_open >> at & 1]
            places = tuple(sorted(place for _, place in sorted(ranked)[:replaced]))
            variants[with_wildcards(words, places), places].append(words)
            yield
        for template, places in sorted(
            key for key in variants if len(variants[key]) >= VARIANTS_MIN
        ):
            similar = variants[template, places]
            needed = variants_needed(template, places)
            if len(template) - template.count(WILDCARD) >= replaced and all(
                len({words[place] for words in similar}) >= needed for place in places
            ):
                yield from self._merge(template, similar)

    def _absorb(self) -> Steps[None]:
        """Merge each template into one that has a wildcard in place of one of its words."""
        for words in sorted(self._members, key=lambda words: words.count(WILDCARD)):
            is_long = len(words) - words.count(WILDCARD) > _ABSORBING_WORDS_MIN
            is_open = self._open[words] if is_long else 0
            for place, word in enumerate(words):
                if word != WILDCARD and is_open >> place & 1:
                    template = with_wildcards(words, [place])
                    if template in self._members and not holds_reason(words, place):
                        yield from self._merge(template, [words])
                        break
            yield

    def _merge(self, template: Words, similar: list[Words]) -> Steps[None]:
        for words in similar:
            if words != template:
                self._members[template] += self._members.pop(words)
                self._open[template] &= self._open.pop(words)
            yield
