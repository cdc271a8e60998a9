"""A certificate authority (CA) for development, which keeps its files in one folder.

The certificates have the extensions that RFC 5280 requires, which Python checks by default.
"""

import ipaddress
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.runtime.network.node_name import NodeName

_ORGANIZATION = "Millstream development"
_CA_LIFETIME = timedelta(days=3650)
# A machine whose clock is behind accepts a new certificate too.
_CLOCK_SKEW = timedelta(hours=1)
_PEM = serialization.Encoding.PEM


class DevelopmentCa:
    """Issues the certificates of one cluster. Its own files are ``ca.pem`` and ``ca.key``."""

    def __init__(
        self, folder: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
    ) -> None:
        self._folder = folder
        self._certificate = certificate
        self._key = key

    @classmethod
    def create(cls, folder: Path, cluster_id: str) -> "DevelopmentCa":
        """Create a CA and its files. Raises OSError, also if one of the files exists."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, _ORGANIZATION),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, cluster_id),
                x509.NameAttribute(NameOID.COMMON_NAME, "Millstream development CA"),
            ]
        )
        builder = _builder(name, key, is_ca=True).issuer_name(name)
        builder = builder.not_valid_after(datetime.now(UTC) + _CA_LIFETIME)
        certificate = builder.sign(key, hashes.SHA256())
        _write(folder, "ca", certificate, key, replace=False)
        return cls(folder, certificate, key)

    @classmethod
    def load(cls, folder: Path) -> "DevelopmentCa | None":
        """Return the CA in a folder, or None if there is none. Raises CommandError and OSError."""
        public, private = folder / "ca.pem", folder / "ca.key"
        if not public.exists() and not private.exists():
            return None
        try:
            certificate = x509.load_pem_x509_certificate(public.read_bytes())
            key = serialization.load_pem_private_key(private.read_bytes(), password=None)
        except FileNotFoundError as error:
            raise CommandError(f"the CA is incomplete: restore {error.filename}") from None
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise CommandError(f"{public} or {private} is corrupt or encrypted") from None
        is_own = _attribute(certificate, NameOID.ORGANIZATION_NAME) == _ORGANIZATION
        if not is_own or not isinstance(key, ec.EllipticCurvePrivateKey):
            raise CommandError(f"{public} was not created by Millstream: choose another folder")
        if key.public_key() != certificate.public_key():
            raise CommandError(f"{private} is not the key of {public}")
        if certificate.not_valid_after_utc <= datetime.now(UTC):
            raise CommandError(f"{public} has expired: delete it and {private} to get a new CA")
        return cls(folder, certificate, key)

    @property
    def cluster_id(self) -> str:
        """The cluster for which the CA was created."""
        return _attribute(self._certificate, NameOID.ORGANIZATIONAL_UNIT_NAME)

    def issue_node(self, stem: str, node: NodeName, hosts: Sequence[str], lifetime_ms: int) -> int:
        """Write a node's ``STEM.pem`` and ``STEM.key``, and return the expiry in milliseconds."""
        names = [_alternative_name(host) for host in dict.fromkeys([str(node), *hosts])]
        return self._issue(stem, f"node-{node.node_id}", names, lifetime_ms)

    def issue_client(self, stem: str, user: str, lifetime_ms: int) -> int:
        """Write a client's ``STEM.pem`` and ``STEM.key``, and return the expiry in milliseconds."""
        return self._issue(stem, user, [], lifetime_ms)

    def _issue(
        self, stem: str, name: str, node_names: Sequence[x509.GeneralName], lifetime_ms: int
    ) -> int:
        key = ec.generate_private_key(ec.SECP256R1())
        wanted = datetime.now(UTC) + timedelta(milliseconds=lifetime_ms)
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        issuer_key = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        builder = (
            _builder(subject, key, is_ca=False)
            .issuer_name(self._certificate.subject)
            .not_valid_after(min(wanted, self._certificate.not_valid_after_utc))
            .add_extension(issuer_key, critical=False)
        )
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if node_names:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            builder = builder.add_extension(x509.SubjectAlternativeName(node_names), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256())
        _write(self._folder, stem, certificate, key, replace=True)
        return int(certificate.not_valid_after_utc.timestamp()) * 1000


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, *, is_ca: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - _CLOCK_SKEW)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _attribute(certificate: x509.Certificate, oid: x509.ObjectIdentifier) -> str:
    return "".join(
        str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(oid)
    )


def _write(
    folder: Path,
    stem: str,
    certificate: x509.Certificate,
    key: ec.EllipticCurvePrivateKey,
    *,
    replace: bool,
) -> None:
    secret = key.private_bytes(
        _PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    write_file(folder / f"{stem}.key", secret, is_secret=True, replace=replace)
    write_file(folder / f"{stem}.pem", certificate.public_bytes(_PEM), replace=replace)
