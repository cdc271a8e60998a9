"""The limits of ``SecurityService`` that the command line checks before it changes anything."""

PASSWORD_BYTES_MAX = 1024
ACLS_PER_REQUEST_MAX = 1000


def password_problem(password: str) -> str | None:
    """Return why a password cannot be stored, or None if it can."""
    if len(password.encode()) > PASSWORD_BYTES_MAX or "\0" in password:
        return f"a password can have {PASSWORD_BYTES_MAX} bytes, and no null character"
    return None
