"""The names and places in which programs log secrets. The reference is generated from this table.

It was compared with the default lists of Sentry (server-side scrubbing and the Python SDK) and of
Datadog (the redacted identifiers of Dynamic Instrumentation). Those products hide a variable of an
event, whereas a mask changes the only copy of a line. These of their names are therefore left out:

- ``session_id``, ``client_id``, ``transaction_id``, ``encryption_key_id``, ``jti``, ``nonce``,
  ``salt``, ``cipher``, ``env``, ``pem_file``, ``pkcs8``, ``certificate_pin``, ``recaptcha_key`` and
  ``public_key`` usually grant no access, and people search for them.
- ``pin``, ``2fa`` and ``signature`` have common other meanings. Signatures are masked in URLs and
  in the header ``Authorization``.
- ``connection_string``, ``database_url`` and ``db_url`` lose only their passwords.
- ``ip_address``, ``remote_addr``, ``x_forwarded_for``, ``x_real_ip``, ``cc_number`` and
  ``credit_card`` have values that other detectors find by their shapes.
- ``ssn``, ``cvv``, ``security_code``, ``security_question``, ``routing_number``, ``voter_id`` and
  ``geo_location`` are personal data of other kinds, for which a mask has ``--field``.

Sentry also matches the middle of a name. Here only its end counts, so ``token_count`` stays.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from millstream_server.logs.masking import secret_values as values
from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.literals import (
    IN_SHELL_QUOTES,
    PEM_BODY,
    SHELL_WORD,
    USER_AND_SHELL_WORD,
)


class SecretNames(NamedTuple):
    """Some names of members, pairs, options and headers whose values are secrets."""

    detector: str
    #: The ends of the names, with spaces between them. Letter case does not matter, and ``_`` also
    #: stands for a hyphen, a dot, a space or nothing.
    endings: str
    #: The values that are masked, for the reference.
    description: str
    #: Tests the whole value, given the matched end of its name.
    accepts: Callable[[bytes, bytes], bool] | None
    #: Finds the secrets at the start of a value that is not masked whole.
    parts: Callable[[bytes], Iterator[Span]] | None = None
    #: True if the ending must be a word of its own: ``db_pass`` and ``dbPass``, but not ``bypass``.
    is_word: bool = False
    #: The words that may follow an ending, as in ``password_hash``.
    suffixes: str = ""
    #: The words before an ending that give it another meaning, as in ``time_to_first_token``.
    unless_after: str = ""
    #: For names that are frequent in ordinary lines, an RE2 expression for the start of a secret.
    value_hint: str = ""


class SecretPlace(NamedTuple):
    """A place in which a secret has no name of its own."""

    detector: str
    #: The secret stands between « and ».
    example: str
    #: The last group is the secret.
    pattern: str
    #: As for a ``Detector``. Without one, the pattern is valid in RE2, and is its own hint.
    hint: str = ""


class PasswordCommand(NamedTuple):
    """A command whose option for a password is too short to be a name."""

    example: str
    #: Matches the command's name.
    name: str
    #: Matches the text from there to the password, which is the last group.
    rest: str


_VARIANTS = "1 2 3 old new prod production staging dev test base64"
_PASSWORD_SUFFIXES = f"{_VARIANTS} confirm confirmation hash digest"

NAMES = (
    SecretNames(
        "password",
        "password pswd pass_phrase passcode pass_hash db_pass"
        " smtp_pass admin_pass user_pass mysql_pwd db_pwd storepass keypass requirepass masterauth"
        " rediscli_auth bindpw rootpw security_answer",
        "any value",
        values.is_password,
        suffixes=_PASSWORD_SUFFIXES,
    ),
    SecretNames(
        "password",
        "pwd passwd",
        "any value but a path",
        values.is_password_or_other,
        suffixes=_PASSWORD_SUFFIXES,
    ),
    SecretNames(
        "password",
        "pass pw otp sshpass",
        "any value but a small number",
        values.is_key_or_other,
        is_word=True,
        unless_after="first second render forward backward",
    ),
    SecretNames(
        "api-key",
        "api_key secret_key secret_key_base secret_key_fallbacks access_key private_key app_key"
        " application_key account_key auth_key client_key_data encryption_key signing_key"
        " signature_key master_key license_key subscription_key session_key client_secret"
        " api_secret app_secret api_signature openai_key stripe_key api_key_provided",
        "any value",
        values.is_key,
        values.credentials_in,
        suffixes=_VARIANTS,
    ),
    SecretNames(
        "api-key",
        "secret",
        "any value but a small number or `namespace/name`",
        values.is_key_or_other,
        values.credentials_in,
    ),
    SecretNames(
        "api-key",
        "credential credentials ssh_key gpg_key pgp_key",
        "a long random value",
        values.is_random,
        value_hint=values.RANDOM_HINT,
    ),
    SecretNames(
        "bearer-token",
        "access_token refresh_token auth_token api_token bearer_token session_token security_token"
        " secret_token private_token github_token gitlab_token vault_token"
        " bot_token csrf_token xsrf_token",
        "any value",
        values.is_key,
        values.credentials_in,
        suffixes=_VARIANTS,
    ),
    SecretNames(
        "bearer-token",
        "token phpsessid jsessionid connect_sid csrf xsrf",
        "8 or more characters, but no measurement or class",
        values.is_token_or_word,
        values.credentials_in,
        unless_after="to_first tofirst _per _output cancellation",
    ),
    SecretNames(
        "bearer-token",
        "authorization",
        "the credentials or the signature, without the scheme",
        values.is_bare_credential,
        values.credentials_in,
    ),
    SecretNames(
        "bearer-token",
        "auth jwt bearer session sessionid",
        "a long random value",
        values.is_random_credential,
        value_hint=values.RANDOM_HINT,
    ),
    SecretNames(
        "bearer-token",
        "cookie cookies",
        "the cookies of sessions and logins, and those with long random values",
        None,
        values.cookies_in,
    ),
)

#: An example of each notation in which names are found. The secret stands between « and ».
NOTATIONS = {
    "JSON": '{"password": "«a b»", "env": [{"name": "API_KEY", "value": "«a b»"}]}',
    "logfmt and sentences": 'user=ann password="«a b»" api_key=«a(b» status=401',
    "URLs and forms": "/login?password=«a%26b»&next=1",
    "environment variables": '["DB_PASSWORD=«a b»", "HOME=/root"]',
    "command lines": "backup --password '«a b»' --api-key=«ab» -v",
    "lists and tuples": "['--password', '«a b»'] [('password', '«a b»')]",
    "HTTP headers and cookies": "Cookie: theme=dark; sid=«ab»",
    "connection strings": "Server=db;Password=«a b»;User Id=ann",
    "XML": '<Password Type="text">«a b»</Password> <add key="ApiKey" value="«a b»"/>',
    "printed objects and local variables": "User(password=«SecretStr('a b')»), api_key = '«a b»'",
    "SQL": "INSERT INTO users (name, password) VALUES ('ann', '«a b»')",
}

_DATABASES = "(?:postgres|mysql|mariadb|mssql|oracle|clickhouse|mongodb|redis|amqp|smtp)"
_PEM_HEADERS = r"(?:\s*+(?:(?:Proc-Type|DEK-Info): [\w,-]++|(?:Version|Comment): .{0,128}+)){0,4}"

PLACES = (
    SecretPlace(
        "password",
        "https://ann:«secret»@example.com",
        r"://[^\s/:\"<>]{0,256}+:([^\s/\"<>]{1,256})@(?=[\w\[/])",
        r'://[^\s/:"<>]*:[^\s/"<>]+@',
    ),
    # After a port or its placeholder, a slash begins a path.
    SecretPlace(
        "password",
        "https://ann:«not/encoded»@example.com",
        r"""://[\w.%-]{1,256}+:(?![0-9]*+[^\w+]|%[sd]/|(?i:port|none|null|undefined)/)"""
        r"""([^\s/"<>@]{1,128}+/[^\s"<>@]{0,128}+)@[\w.:-]++(?![^/?\s"'),;\\&])""",
        r'://[\w.%-]+:[^\s"<>@]+@',
    ),
    # The URL of a database has no @ in its path, so its password may have any character.
    SecretPlace(
        "password",
        "postgres://ann:«not/encoded?»@db/shop",
        rf"""{_DATABASES}[\w+]{{0,16}}+://[\w.%-]{{0,256}}+:(?![0-9]{{2,5}}+[/,?"';])"""
        r"""(\S{1,256}?)@(?![\w./-]{0,64}+@)(?=/|[\w.:,\[\]-]++(?:[/?\s"');\\&]|\Z))""",
        rf"{_DATABASES}[\w+]*://[\w.%-]*:\S+@",
    ),
    SecretPlace(
        "password",
        "ann:«secret»@tcp(db:3306)/shop",
        r"(?<![\w.-])[\w.-]++:(?!//|\$[({])((?:(?![,{]\w++:)\S){1,128}?)@(?:tcp|unix)\(",
        r"@(?:tcp|unix)\(",
    ),
    SecretPlace(
        "password",
        "jdbc:oracle:thin:ann/«secret»@db",
        r"(?:oracle:thin:|sqlplus )\w+/([^\s@]{1,64})@",
        r"(?:oracle:thin:|sqlplus )\w+/",
    ),
    SecretPlace(
        "api-key",
        "-----BEGIN PRIVATE KEY----- «MIIEvQIBADANBgkq» -----END PRIVATE KEY-----",
        rf"PRIVATE KEY(?: BLOCK)?-----{_PEM_HEADERS}\s*+({PEM_BODY})",
        "PRIVATE KEY(?: BLOCK)?-----",
    ),
    SecretPlace(
        "api-key",
        "https://example.com/a.pdf?X-Amz-Signature=«0123456789abcdef»&sig=«0123456789abcdef»",
        r"(?i:[?&;](?:x-amz-|x-goog-|oauth_)?(?:signature|sig|hmac)=)([\w+/=~-]{12,})",
    ),
    SecretPlace(
        "api-key",
        "https://example.com/callback?code=«0123456789abcdefghij»&key=«0123456789abcdefghij»",
        r"[?&](?:code|key)=(?=[\w./-]{0,32}[A-Za-z0-9]{16})([\w+/=.~-]{20,}+)",
        r"[?&](?:code|key)=[\w+/=.~-]{20}",
    ),
    SecretPlace(
        "api-key",
        "https://hooks.slack.com/services/«T0000/B0000/0123456789»",
        r"hooks\.slack\.com/(?:services|workflows|triggers)/([A-Za-z0-9/]{20,})",
    ),
    SecretPlace(
        "api-key",
        "https://discord.com/api/webhooks/1234/«0123456789abcdefghij»",
        r"/api/(?:v[0-9]+/)?webhooks/[0-9]+/([\w-]{20,})",
    ),
    SecretPlace(
        "api-key",
        "https://shop.webhook.office.com/webhookb2/«1234@5678/IncomingWebhook/90ab/cdef»",
        r"\.office\.com/webhook(?:b2)?/([\w@/-]{20,})",
    ),
    SecretPlace(
        "api-key",
        "https://mattermost.example.com/hooks/«0123456789abcdefghijklmnop»",
        r"/hooks/(?=[a-z]*+[0-9])([a-z0-9]{26})(?![\w.])",
        "/hooks/[a-z0-9]{26}",
    ),
    SecretPlace(
        "api-key",
        "https://api.telegram.org/bot«123456:0123456789abcdefghij»/sendMessage",
        r"/bot([0-9]{5,}:[\w-]{20,})",
    ),
    SecretPlace(
        "api-key",
        "https://«0123456789abcdef0123456789abcdef»@example.com/shop.git",
        r"https?://([A-Za-z0-9]{32,})@",
    ),
)

_WORD = r"(?:[^ \n&|;]++|(?!&&|[|;] )[&|;])++"
# The arguments before an option. Their limited number keeps the time linear.
_ARGUMENTS = rf"(?: ++{_WORD}){{0,64}}? ++"
#: An RE2 expression with a match in each text in which a command has a password.
COMMAND_HINT = (
    r"""[ "']-(?:[pu]|-user|-proxy-user)|redis-cli|sqlcmd|ipmitool|mosquitto_|ldap[samdw]\w"""
)

COMMANDS = (
    PasswordCommand(
        "curl -u ann:«secret»",
        "curl",
        rf"{_ARGUMENTS}(?:-u *+|--(?:proxy-)?user[ =]++){USER_AND_SHELL_WORD}",
    ),
    # Other commands have -p too, as in "find /var/lib/mysql -print" and "--name mysql -p80:80".
    PasswordCommand(
        "mysql -u ann -p«secret»",
        "m(?:ysql|ariadb)(?:-?dump|-?admin)?",
        rf"(?={_ARGUMENTS}(?:-u(?!ser )|--user|-h)){_ARGUMENTS}"
        rf"(?:-p(?![0-9.]++:[0-9]){SHELL_WORD}|'-p({IN_SHELL_QUOTES})')",
    ),
    PasswordCommand(
        "redis-cli -a «secret»", "redis-cli", rf"{_ARGUMENTS}(?:-a|--pass) ++{SHELL_WORD}"
    ),
    # A later -p belongs to the command that sshpass runs.
    PasswordCommand(
        "sshpass -p «secret»", "sshpass", rf"(?: ++-v| ++-P *+{_WORD}){{0,4}} ++-p *+{SHELL_WORD}"
    ),
    PasswordCommand(
        "docker login -p «secret»",
        r"(?:docker|podman|registry|\baz|\boc)",
        rf" ++login{_ARGUMENTS}-p=? *+{SHELL_WORD}",
    ),
    PasswordCommand(
        "mongosh -p «secret»",
        "mongo(?:sh|dump|restore|export|import)",
        rf"{_ARGUMENTS}-p ++(?!--){SHELL_WORD}",
    ),
    PasswordCommand(
        "sqlcmd -P «secret»",
        "(?:sqlcmd|ipmitool|mosquitto_[ps]ub)",
        rf"{_ARGUMENTS}-P ++{SHELL_WORD}",
    ),
    PasswordCommand(
        "ldapsearch -w «secret»",
        "ldap(?:search|add|modify|delete|whoami)",
        rf"{_ARGUMENTS}-w ++{SHELL_WORD}",
    ),
)
