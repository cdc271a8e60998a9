"""Distinguishes a pair from a sentence that has the name of a secret before a colon.

``failed to reset password: connection refused`` has no password, but ``wrong password: sunshine for
ann`` has one. A text is prose only if the supposed value is an ordinary word, and there is a second
sign as well. Without such a sign the text is ambiguous, and it is masked.
"""

from millstream_server.logs.masking.expressions import compiled
from millstream_server.logs.masking.literals import LOOKUP
from millstream_server.logs.masking.pair_syntax import PairStart
from millstream_server.logs.masking.secret_values import ERROR_CLASS, STATES, is_token

_END = r"(?=[.,:;!)]?(?:\s|\Z))"
_WORD = (
    rf"(?:[A-Z]?[a-z]{{1,15}}(?:['/-][a-z]++)?|[A-Z]{{1,12}}|[1-5][0-9][0-9]"
    rf"|[a-z]++[0-9]*+(?=: )){_END}"
)
# After a value, a sentence continues with one of these words, or with another pair.
_AFTER_VALUE = r"(?:for|from|and|at|on|in|with|via)\b|[\w.-]++="
_PHRASE = rf"""{_WORD}[:,]? (?!{_AFTER_VALUE})[\w"'/(]"""
# A passphrase may begin with these words too, so they count only within a sentence.
_FIRST_WORDS = (
    r"(?i:an?|the|this|that|it|your?|no|at|bad|wrong|field|value|context|please):? [A-Za-z]"
)
_COMPLAINTS = (
    "not|must|should|cannot|can't|could|does|is|was|has|too|sorry|unable|error|unexpected"
    "|unknown|incorrect|ensure|minimum"
)
_OUTCOMES = (
    "refused|denied|unreachable|unavailable|timed out|timeout|not found|deadline|exceeded|error"
    "|failure|mismatch|required|reset by|does not exist|tcp"
)
_SUBJECTS = (
    "connection|connect|permission|access|network|host|server|service|database|request|operation"
    "|context|dial|read|write|i/o|internal|authentication|validation|verification|confirmation"
    "|user|account|record|file|field|value|type|key|hash|length|signature|syntax|runtime|timeout"
)
# "TrialAndError" and "sunshine mismatch" have these forms too, so they need a second sign.
_POSSIBLE_MESSAGE = rf"{ERROR_CLASS}{_END}|{_WORD} (?!error:|timeout:)(?i:{_OUTCOMES})(?![\w=])"
# These are messages after any name.
_MESSAGE = (
    rf"EOF{_END}|{ERROR_CLASS}(?:\(|: )|\[(?:Errno|WinError) |[1-5][0-9][0-9] [A-Z]"
    rf"|(?i:{STATES}){_END}|(?i:{_COMPLAINTS})[:,]? [A-Za-z]"
    rf"|(?=(?i:{_SUBJECTS})[ A-Z]|\w++\.\w)(?:{_POSSIBLE_MESSAGE})"
    r"|(?:/[\w.-]++){2,}+: [A-Za-z][a-z]++ "
    r"|Traceback \(|(?:str|bytes|String)[,)]"
)
# The name is the object of an action. "With password:" introduces a value instead.
_FAILED_ACTION = (
    r"(?i)\b(?:(?:failed|unable) to|(?:could|can) ?not|(?:couldn|can)'t"
    r"|(?:error|failed|failure|exception)(?: while| when)? [a-z]+ing)"
    r"(?: (?!with |using |and )[\w'-]++){0,5} \Z"
)
_VERB_STEM = (
    r"(?i)\b(?:reset|forgot|chang|updat|hash|verify|validat|check|compar|read|get|load|fetch|creat"
    r"|delet|sync|rotat|decrypt)"
)
# Go names an action before its error. "Updated password:" reports a result instead.
_ACTION = rf"{_VERB_STEM}(?:e|t?ing)? \Z"
_ACTION_OR_RESULT = rf"{_VERB_STEM}(?:ed?|t?ing)? \Z"
_VALUE_AND_PAIR = r"[^\s:]++ [\w.-]++: "
_PATH = r"(?<!\w)/(?:\S*/)?\Z"
_LOGGER = r"(?:\b(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|CRITICAL|FATAL)\W{1,8}|\] | - )[\w.]++\Z"
_SYNTAX_ERROR = r"(?i)\b(?:unexpected|unrecognized|illegal) \Z"
_QUOTED_WORD = r"""(["'])(?:[A-Z]?[a-z]{1,15}+|[A-Z_]{1,16}+)\1"""
_OBJECT_NAME = r"[a-z]++(?:-[a-z0-9]++)++(?!\S)"
# Unlike passwords, these secrets are not words.
_GENERATED = (b"key", b"token")
_CLAUSE_BYTES_MAX = 96
# A traceback quotes a line of source code, in which only a literal can be a secret.
_SOURCE_LINE = r"""\", line [0-9]++, in \S++\r?\n {4}[^\n"'#]*+\Z"""
_EXPRESSION = rf"(?:{LOOKUP}|[a-z_][A-Za-z_.]*+)(?![^,)\r\n])"
_AFTER_OPTION = (
    r"(?:--[a-z][a-z-]++|-[A-Za-z])(?![^\s=])"
    r"|(?:option|flag|argument|parameter|is|was|to|or|and|must|requires|via|instead)(?!\S)"
)


def is_prose(pair: PairStart, text: bytes, start: int) -> bool:
    """True if the text at a position continues a sentence, instead of being the pair's value."""
    if pair.separator.isspace():
        return compiled(_AFTER_OPTION).match(text, start) is not None
    clause = pair.before[-_CLAUSE_BYTES_MAX:]
    if pair.name + pair.separator == b"secret:" and compiled(r"arn:\S*:\Z").search(clause):
        return True
    if pair.separator.strip() == b"=" and compiled(_SOURCE_LINE).search(pair.before):
        return compiled(_EXPRESSION).match(text, start) is not None
    if pair.separator.strip() != b":":
        return False
    if compiled(_MESSAGE).match(text, start):
        return True
    if compiled(_POSSIBLE_MESSAGE).match(text, start) and _expects_message(clause, pair.name):
        return True
    if compiled(_PATH).search(clause):
        return compiled(_WORD).match(text, start) is not None
    if pair.name == b"PASS":  # The result of a test
        return compiled(r"(?i)\S{0,64}test(?![0-9])").match(text, start) is not None
    return bool(clause.rpartition(b"\n")[2].strip()) and _continues(clause, pair.name, text, start)


def _expects_message(clause: bytes, name: bytes) -> bool:
    """True after an action, a path or a logger, and after the name of a generated secret."""
    return bool(
        name.lower().endswith(_GENERATED)
        or compiled(_FAILED_ACTION).search(clause)
        or compiled(_ACTION).search(clause)
        or compiled(_PATH).search(clause)
        or _is_logger(clause, name)
    )


def _is_logger(clause: bytes, name: bytes) -> bool:
    return b"." in name and compiled(_LOGGER).search(clause + name) is not None


def _continues(clause: bytes, name: bytes, text: bytes, start: int) -> bool:
    """True if the words at a position continue the clause that leads to a name."""
    if compiled(_FIRST_WORDS).match(text, start):
        return True
    has_failed = compiled(_FAILED_ACTION).search(clause) is not None
    if name.lower() == b"secret" and compiled(_OBJECT_NAME).match(text, start):
        return has_failed or compiled(_ACTION_OR_RESULT).search(clause) is not None
    # Parsers report "unexpected token: identifier".
    if name.lower() == b"token" and not clause.lower().endswith((b"with ", b"using ")):
        if word := compiled(_WORD).match(text, start):
            return not is_token(name, word[0])
        if compiled(_QUOTED_WORD).match(text, start):
            return compiled(_SYNTAX_ERROR).search(clause) is not None
    if not compiled(_PHRASE).match(text, start):
        return False
    if has_failed or _is_logger(clause, name):
        return True
    if compiled(_VALUE_AND_PAIR).match(text, start):
        return False
    if name.lower().endswith(_GENERATED):
        return True
    return compiled(_ACTION).search(clause) is not None
