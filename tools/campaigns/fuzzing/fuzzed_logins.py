"""The check of ``make campaign NAME=fuzz`` for the parsers of credentials, and its seed input."""

from base64 import b64encode
from contextlib import suppress

from millstream_metadata.security_state import ScramCredential
from millstream_server.kafka.sasl.messages import parse_bearer, parse_plain
from millstream_server.runtime.network.node_name import named_node
from millstream_server.runtime.network.node_secret import NodeSecret
from millstream_server.runtime.network.tls_principals import PrincipalMapping
from millstream_server.runtime.transport.peers import identity_of
from millstream_server.security.authentication.authenticator import parse_authorization
from millstream_server.security.authentication.scram_exchange import ScramExchange
from millstream_server.security.authentication.tokens import hash_of, token_id_of

_SEPARATOR = b"|next|"
_TOKEN = b"mst_%b_%b" % (b"0" * 16, b"f" * 64)
_SCRAM_FIRST = b"n,,n=a=2Cb,r=client,tokenauth=false"
# No proof matches these keys.
_STORED = ScramCredential(4096, b"salt", bytes(32), bytes(32))
_SECRET = NodeSecret("secret")
_RULES = r"RULE:CN=([^,]+),OU=apps/$1/L, RULE:DNS:(.+)\.example/$1/U, DEFAULT"
_MAPPING = PrincipalMapping(_RULES, checks_names=True)


def check_logins(data: bytes) -> None:
    """Pass each message to every parser. A parser may only raise ValueError."""
    for message in data.split(_SEPARATOR):
        for parse in PARSERS:
            with suppress(ValueError):
                parse(message)


def _scram_first(message: bytes) -> None:
    ScramExchange("sha256", message, b"server").challenge(_STORED)


def _scram_final(message: bytes) -> None:
    assert ScramExchange("sha256", _SCRAM_FIRST, b"server").verify(_STORED, message) is None


def _header(message: bytes) -> None:
    _, secret = parse_authorization(message.decode("latin-1"))
    token_id_of(secret)
    hash_of(secret)


def _node_proof(message: bytes) -> None:
    if (node_id := _SECRET.node_id(message.decode("latin-1"))) is not None:
        assert message.decode() == _SECRET.proof(node_id)


def _certificate(message: bytes) -> None:
    """Map the names that OpenSSL has taken from a certificate, one on each line."""
    common_name, unit, *names = message.decode().split("\n")
    subject = [[("organizationalUnitName", unit)], [("commonName", common_name)]]
    alternatives = [name.partition(":")[::2] for name in names]
    mapped = _MAPPING.apply(identity_of({"subject": subject, "subjectAltName": alternatives}))
    assert bool(mapped.principal) != bool(mapped.problem)
    named_node(name for _, name in alternatives)


PARSERS = (
    parse_plain,
    parse_bearer,
    _scram_first,
    _scram_final,
    _header,
    _node_proof,
    _certificate,
)
GOOD_MESSAGES = (
    b"app\0app\0password",
    b"n,a=app,\x01auth=Bearer %b\x01trace=1\x01\x01" % _TOKEN,
    _SCRAM_FIRST,
    b"c=biws,r=clientserver,x=1,p=" + b64encode(bytes(32)),
    b"Bearer " + _TOKEN,
    b"Basic " + b64encode("app:pässword".encode()),
    _SECRET.proof(7).encode(),
    b"Billing\napps\nDNS:node-1.test.millstream.internal\nDNS:a.example\nURI:spiffe://a/b",
)
SEED = _SEPARATOR.join(GOOD_MESSAGES)
