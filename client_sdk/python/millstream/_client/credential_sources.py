"""The sources of a client's credentials: its settings, and a token file."""

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, field

from millstream._errors import InvalidConfigError
from millstream._loggers import get_logger
from millstream.shared.secrets import TOKEN_BYTES_MAX, TOKEN_RULE, is_token, masked
from millstream.shared.text_files import decode_text

_log = get_logger("millstream.reach")


def unreadable_file(setting: str, path: str, error: OSError) -> InvalidConfigError:
    """Return the error for a setting whose file cannot be read."""
    text = f"cannot read {setting} {masked(path)}: {error.strerror}"
    if isinstance(error, FileNotFoundError) and not os.path.isabs(path):
        text += "; the path is relative to the working directory, even in a settings file"
    return InvalidConfigError(text)


@dataclass(eq=False, slots=True)
class Credential:
    """A value of the ``authorization`` header, which is empty for a client without credentials."""

    header: str = field(repr=False)
    # True if it was obtained because of a rejection, and no node has accepted it yet.
    is_replacement: bool = False


class CredentialSource:
    """Supplies a credential that never changes. Subclasses renew theirs."""

    def __init__(self, header: str = "") -> None:
        self._credential: Credential | None = Credential(header)
        # Why there is no credential. If it is empty, calls wait for one.
        self.problem = ""

    def start(self, on_change: Callable[[], None]) -> None:
        """Begin to obtain credentials. Raises InvalidConfigError."""

    def stop(self) -> None:
        """Obtain no more credentials."""

    def current(self) -> Credential | None:
        """Return the credential for a new call, or None if there is none yet."""
        return self._credential

    def replace(self, rejected: Credential) -> bool:
        """Handle a rejection. Returns True if an immediate retry would use another credential."""
        return False

    def renew(self, rejected: Credential) -> None:
        """Obtain another credential, because the pause after a final rejection is over."""


class TokenFile(CredentialSource):
    """Reads the token from a file for every call, because a file can be replaced without a change
    of its size or time. If the file becomes unusable, the last token stays in use."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self._path = path
        self._reported = ""

    def start(self, on_change: Callable[[], None]) -> None:
        """Read the file for the first time. Raises InvalidConfigError."""
        self._credential = Credential(self._read())

    def current(self) -> Credential | None:
        """Return the file's token, or the last one if the file is unusable."""
        try:
            header = self._read()
        except InvalidConfigError as error:
            if error.message != self._reported:
                self._reported = error.message
                _log.warning("%s; the client keeps using the previous token", error.message)
        else:
            self._reported = ""
            if self._credential is None or header != self._credential.header:
                self._credential = Credential(header)
        return self._credential

    def replace(self, rejected: Credential) -> bool:
        """Return True if the file has changed since the rejected token was read."""
        return self.current() is not rejected

    def _read(self) -> str:
        name = f"token.file {masked(self._path)}"
        try:
            # Opening a pipe would block the event loop.
            if not stat.S_ISREG(os.stat(self._path).st_mode):
                raise InvalidConfigError(f"{name} is not a regular file")
            with open(self._path, "rb") as file:
                token = decode_text(file.read(4 * TOKEN_BYTES_MAX)).strip()
        except ValueError as error:
            raise InvalidConfigError(f"{name} must contain one token, but {error}") from None
        except OSError as error:
            raise unreadable_file("token.file", self._path, error) from None
        if not token:
            raise InvalidConfigError(f"{name} is empty")
        if not is_token(token):
            raise InvalidConfigError(f"{name} must contain one token, which is {TOKEN_RULE}")
        return f"Bearer {token}"
