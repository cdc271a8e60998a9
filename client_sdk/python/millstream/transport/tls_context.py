"""The rules that every TLS context of a client or a node follows."""

import ssl


def new_context(protocol: int) -> ssl.SSLContext:
    """Return a context without certificates.

    Unlike ``ssl.create_default_context``, it accepts a CA without a key usage, such as one from a
    plain ``openssl req -x509``.
    """
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # As in Java and Go, a trusted CA need not be a root. cert-manager supplies only the issuing CA.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
