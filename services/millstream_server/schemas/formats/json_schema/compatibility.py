"""Proves that a reader's JSON Schema accepts every document that a writer's schema accepts.

The writer's subschema is split into cases, and each keyword of the reader's subschema must accept
each case. For example, ``{"type": ["integer", "null"], "minimum": 1}`` has the cases null and
integers from 1, and a reader's ``anyOf`` may accept them with different branches. Properties and
items are compared in the same way. Anything that cannot be proven is a finding.
"""

from collections.abc import Iterable, Iterator, Sequence

from millstream_server.schemas.formats.json_schema import findings, patterns
from millstream_server.schemas.formats.json_schema.cases import (
    Case,
    Splitter,
    enum_node,
    item_schema,
)
from millstream_server.schemas.formats.json_schema.disjointness import Disjointness
from millstream_server.schemas.formats.json_schema.findings import Finding
from millstream_server.schemas.formats.json_schema.graph import Equivalence, Node
from millstream_server.schemas.formats.json_schema.scalars import compare_scalars
from millstream_server.schemas.formats.json_schema.values import KINDS
from millstream_server.schemas.formats.model import Incompatibility
from millstream_server.schemas.formats.steps import REASONS_MAX, Steps, TooComplexError, too_complex

#: Each level of changed subschemas takes up to seven of Python's 1,000 stack frames.
_DEPTH_MAX = 90
_ANY_STRING = Node({"type": frozenset(["string"])})

_Pair = tuple[Node, frozenset[Node]]


def compare(reader: Node, writer: Node, root: str) -> list[Incompatibility]:
    """Return the reasons why the reader could reject a document. Paths start with ``root``."""
    try:
        return findings.report(root, _Comparison().compare(reader, [writer]))
    except TooComplexError, RecursionError:
        return [too_complex(root)]


class _Comparison:
    def __init__(self) -> None:
        self._steps = Steps()
        self._splitter = Splitter(self._steps)
        self._equivalence = Equivalence(self._steps)
        self._disjointness = Disjointness(self._steps, self._splitter, self._equivalence)
        self._depth = 0
        #: The pairs that are proven or in progress, in the order of their start. The value says
        #: whether another proof has relied on the pair.
        self._accepted: dict[_Pair, bool] = {}
        self._refused: dict[_Pair, list[Finding]] = {}

    def compare(self, reader: Node, writer: Sequence[Node]) -> list[Finding]:
        """Compare the reader with the values that satisfy all of the writer's subschemas.

        A pair that is met again within its own comparison is assumed to be compatible, which is an
        induction over the depth of a document. If the pair then fails, all proofs that may rest on
        the assumption are discarded.
        """
        self._steps.take(1 + len(writer))
        if reader.accepts_everything or self._is_unchanged(reader, writer):
            return []
        pair = (reader, frozenset(writer))
        if pair in self._refused:
            return self._refused[pair]
        if pair in self._accepted:
            self._accepted[pair] = True
            return []
        self._accepted[pair] = False
        earlier = len(self._accepted)
        found: list[Finding] = []
        # Unions multiply the cases, and need no splitting if the change lies beside them.
        coarse_cases = self._splitter.cases(writer, split_unions=False)
        if any(self._case(reader, case) for case in coarse_cases):
            for case in self._splitter.cases(writer):
                found += self._case(reader, case)
        if found:
            found = self._refused[pair] = _first(found)
            while self._accepted[pair] and len(self._accepted) > earlier:
                self._accepted.popitem()
            del self._accepted[pair]
        return found

    def _is_unchanged(self, reader: Node, writer: Iterable[Node]) -> bool:
        return any(self._equivalence.same(reader, node) for node in writer)

    def _has_unchanged(self, reader: Node, case: Case, *keywords: str) -> bool:
        return any(self._equivalence.same_keywords(reader, node, keywords) for node in case.nodes)

    def _case(self, reader: Node, case: Case) -> list[Finding]:
        self._steps.take(1 + len(case.nodes) // 10)
        if case.kind not in reader.constraints.get("type", KINDS):
            return [Finding(findings.TYPES, example=case.kind)]
        if self._is_unchanged(reader, case.nodes):
            return []
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise TooComplexError
        found = list(compare_scalars(reader, case, self._steps))
        if case.kind == "array":
            found += self._array(reader, case)
        elif case.kind == "object":
            found += self._object(reader, case)
        found += self._combinations(reader, case)
        self._depth -= 1
        self._steps.take(len(found))
        return _first(found)

    def _array(self, reader: Node, case: Case) -> Iterator[Finding]:
        prefix = max(len(node.members("prefixItems")) for node in (reader, *case.nodes))
        # The last index stands for all items after the prefix.
        for index in range(int(min(prefix + 1, case.range[1].value))):
            self._steps.take(1 + len(case.nodes))
            item = item_schema(reader, index)
            if item is not None:
                step = f"[{index}]" if index < prefix else "[]"
                yield from findings.below(reader, step, self.compare(item, case.item(index)))
        if "contains" in reader.children and not self._has_unchanged(
            reader, case, "contains", "minContains", "maxContains"
        ):
            yield findings.undecided("contains")
        yield from _unevaluated(reader, "unevaluatedItems")

    def _object(self, reader: Node, case: Case) -> Iterator[Finding]:
        required = reader.constraints.get("required", frozenset())
        self._steps.take(len(required))
        missing = required - case.required
        for name in sorted(missing):
            yield from findings.below(
                reader, findings.property_step(name), [Finding(findings.REQUIRED)]
            )
        for name in (*(dict.fromkeys(reader.members("properties")) | case.declared), None):
            found = _first(self._property(reader, case, name))
            if name in missing:
                found = [finding for finding in found if finding.reason != findings.OPEN]
            yield from findings.below(reader, findings.property_step(name), found)
        yield from self._dependencies(reader, case)
        if names := reader.child("propertyNames"):
            written = [_ANY_STRING, *case.children("propertyNames")]
            if case.possible_names is not None:
                written.append(enum_node(case.possible_names))
            if self.compare(names, written):
                yield findings.undecided("propertyNames")
        yield from _unevaluated(reader, "unevaluatedProperties")

    def _property(self, reader: Node, case: Case, name: str | None) -> Iterator[Finding]:
        """Compare one property, or with None all properties that neither schema declares."""
        self._steps.take()
        declared = reader.members("properties").get(name)
        if declared is not None:
            written = self._splitter.property(case, name)
            found = self.compare(declared, written)
            if found and name not in case.declared and all(n.accepts_everything for n in written):
                found = [Finding(findings.OPEN)]
            yield from found

        is_additional = declared is None
        reader_patterns = reader.members("patternProperties")
        for pattern, member in reader_patterns.items():
            self._steps.take()
            matches = None if name is None else patterns.matches(pattern, name)
            if matches is False:
                continue
            is_additional = is_additional and not matches
            found = self.compare(member, self._splitter.property(case, name, matched=pattern))
            is_certain = matches or (name is None and case.children("patternProperties", pattern))
            yield from found if is_certain or not found else [Finding(findings.PATTERN_PROPERTIES)]

        additional = reader.child("additionalProperties")
        if is_additional and additional is not None:
            written = self._splitter.property(case, name, unmatched=reader_patterns)
            found = self.compare(additional, written)
            if found and name and any(patterns.matches(p, name) is None for p in reader_patterns):
                found = [Finding(findings.PATTERN_PROPERTIES)]
            elif found and additional.accepts_nothing:
                found = [Finding(findings.CLOSED if name is None else findings.FORBIDDEN)]
            yield from found

    def _dependencies(self, reader: Node, case: Case) -> Iterator[Finding]:
        pairs = reader.constraints.get("dependentRequired", frozenset())
        self._steps.take(len(pairs))
        for name, needed in sorted(pairs.difference(*case.constraints("dependentRequired"))):
            if needed not in case.required and self._can_have(case, name):
                finding = findings.required_with(name)
                yield from findings.below(reader, findings.property_step(needed), [finding])
        for keyword in ("dependentSchemas", "dependencies"):
            for name, member in reader.members(keyword).items():
                written = case.children("dependentSchemas", name)
                written += case.children("dependencies", name)
                if self._can_have(case, name) and not self._follows(member, case, written):
                    yield findings.undecided(keyword)

    def _can_have(self, case: Case, name: str) -> bool:
        return not any(node.accepts_nothing for node in self._splitter.property(case, name))

    def _follows(self, reader: Node, case: Case, premises: Sequence[Node]) -> bool:
        """Whether the reader accepts the values of a case that also satisfy some subschemas."""
        if premises:
            return not self.compare(reader, [*premises, *case.nodes])
        return not self._case(reader, case)

    def _combinations(self, reader: Node, case: Case) -> Iterator[Finding]:
        for member in reader.members("allOf").values():
            yield from self._case(member, case)
        for keyword in ("anyOf", "oneOf"):
            if keyword in reader.children and not self._has_unchanged(reader, case, keyword):
                yield from self._union(list(reader.members(keyword).values()), keyword, case)
        negated = reader.child("not")
        if negated is not None and not self._rejects(negated, case):
            yield findings.undecided("not")
        if "if" in reader.children and not self._satisfies_condition(reader, case):
            yield findings.undecided("if")
        if "$dynamicRef" in reader.children and not self._has_unchanged(
            reader, case, "$dynamicRef"
        ):
            yield findings.undecided("$dynamicRef")

    def _union(self, branches: list[Node], keyword: str, case: Case) -> list[Finding]:
        """Find a branch that accepts a case, or else return the findings of the closest one."""
        self._steps.take(len(branches) // 20)
        # Trying an unchanged branch first avoids comparing every pair of branches.
        fingerprints = {node.fingerprint for node in case.nodes}
        branches.sort(key=lambda branch: branch.fingerprint not in fingerprints)
        excludes = self._disjointness.excludes
        failures: list[tuple[Node, list[Finding]]] = []
        for index, branch in enumerate(branches):
            found = self._case(branch, case)
            if found:
                failures.append((branch, found))
                continue
            others = branches[:index] + branches[index + 1 :] if keyword == "oneOf" else []
            if self._disjointness.excludes_each(others, case):
                return []
            return [Finding(findings.OVERLAP)]

        def distance(failure: tuple[Node, list[Finding]]) -> tuple[bool, bool, int]:
            branch, found = failure
            has_other_type = found[0].reason == findings.TYPES and not found[0].path
            return has_other_type, excludes(branch, case), len(found)

        candidates = sum(not excludes(branch, case) for branch in branches)
        closest = min(failures, key=distance)[1]
        # Several branches together might accept a case that none accepts alone.
        return [*closest, findings.undecided(keyword)] if candidates > 1 else closest

    def _rejects(self, negated: Node, case: Case) -> bool:
        if self._disjointness.excludes(negated, case):
            return True
        return any(not self.compare(written, [negated]) for written in case.children("not"))

    def _satisfies_condition(self, reader: Node, case: Case) -> bool:
        condition = reader.children["if"][None]
        twins = [
            node for node in case.nodes if self._equivalence.same_keywords(reader, node, ["if"])
        ]
        for keyword in ("then", "else"):
            outcome = reader.child(keyword)
            premises = [member for node in twins for member in node.members(keyword).values()]
            if outcome is None or self._follows(outcome, case, premises):
                continue
            if keyword == "then" and self._disjointness.excludes(condition, case):
                continue
            if keyword == "then" or self._case(condition, case):
                return False
        return True


def _unevaluated(reader: Node, keyword: str) -> Iterator[Finding]:
    """This keyword depends on all others, so it is safe only in an unchanged subschema."""
    member = reader.child(keyword)
    if member is not None and not member.accepts_everything:
        yield Finding(
            f'the check cannot decide on a changed subschema that combines "{keyword}" with '
            "references or alternatives in the reader's schema; declare the members directly"
        )


def _first(found: Iterable[Finding]) -> list[Finding]:
    return list(dict.fromkeys(found))[:REASONS_MAX]
