"""The syntax around a secret decides where it ends, and prose has no secret."""

import re

import pytest

from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.masking.table import COMMANDS, NAMES, NOTATIONS, PLACES
from tests.masked_records import PlainRecord, masked_lines, masked_records
from tests.planted_secrets import WRAPPERS, unwrapped, wrapped

RULE = MaskRule("x", ("password", "api-key", "bearer-token", "email"))
CHAINS = [[], *([name] for name in WRAPPERS if name != "cri"), ["logfmt", "docker"]]
RANDOM = "k3madeUp7xq0zw5v1n8m2b6c"


def assert_masks_marked_text(marked, rule=RULE):
    masked = masked_lines(rule, [wrapped(re.sub("[«»]", "", marked), chain) for chain in CHAINS])

    for line, chain in zip(masked, CHAINS, strict=True):
        assert unwrapped(line, chain) == re.sub("«[^»]*»", "MASKED-x", marked), chain
    assert masked_lines(rule, masked) == masked


def test_each_example_of_the_reference_is_masked_by_its_detector():
    for example in NOTATIONS.values():
        assert_masks_marked_text(example)
    for place in PLACES:
        assert_masks_marked_text(place.example, MaskRule("x", (place.detector,)))
    for command in COMMANDS:
        assert_masks_marked_text(command.example, MaskRule("x", ("password",)))


@pytest.mark.parametrize("row", NAMES, ids=lambda row: row.endings.split()[0])
def test_each_name_of_the_reference_is_masked_by_its_detector(row):
    forms = ["{}={}", "X-{}: {}", '{{"{}": "{}"}}', "run --{} {} -v"]
    lines = [form.format(name, RANDOM) for name in row.endings.split() for form in forms]

    masked = masked_lines(MaskRule("x", (row.detector,)), lines)

    assert masked == [line.replace(RANDOM, "MASKED-x") for line in lines]


@pytest.mark.parametrize(
    "marked",
    [
        '"GET /login?password=«(madeUp1» HTTP/1.1" 502 9 "-" "curl (x)"',
        'failed password=«[madeUp1» for ann\nTraceback:\n  File "a.py", line 3\nKeyError: 7',
        'failed password="«madeUp1» status=401\n  File "/a.py", line 3',
        "failed password=«)madeUp1» status=401",
        "failed password=«=madeUp1» pwd=«>madeUp1» passwd=«ab\\ncd» status=401",
        "failed password='«it's mine»' status=401",
        "12:00|ERROR|password=«madeUp1»|order=17",
        "12:00|ERROR|password=«a b»|done",
        "password=«p@ss!»&user=ann&next=1",
        "Password=«a!b»;User Id=ann",
        "User(name=ann, password=«a)b»), (password=«abc»).",
        "[password=«abc»][user=ann] {a=1,password=«abc»,b=}",
        "{User:ann Password:«abc»} password: «abc», user: ann",
        'Get "https://a/?access_token=«abc»": dial tcp',
        "<a>password=«abc»</a>",
        'password="«first\nsecond»" status=401',
        "password=«{\n  a: 1\n}» status=401",
        "db:\n  password: «correct horse battery»\n  port: 5432",
        "password: |\n  «first\n  second»\nport: 5432",
        "- name: DB_PASSWORD\n  value: «abc»\n- name: A",
        "<name>db.password</name><value>«a b»</value>",
        "<password><![CDATA[«a<b»]]></password><password></password><a>b</a>",
        "password            = '«a b»'\nuser                = 'ann'",
        '["password"]=>\n  string(3) "«a b»" [password] => «abc»',
        "PGPASSWORD=«abc» psql -h db",
        '["sh", "-c", "PGPASSWORD=«abc» psql shop"]',
        "java -Ddb.password=«abc» -jar a.jar; keytool -storepass «abc» -list",
        "AWS_SECRET_ACCESS_KEY=«ab/cd» aws s3 ls",
        "DB_PASSWORD_2=«correct horse battery»",
        "password: «wrong horse battery»",
        "Server=a; Password=«a b»; User Id=ann",
        "ERROR,ann,password=«abc»,401",
        '1,"{""password"":""«a b»"",""n"":1}",2',
        'Content-Disposition: form-data; name="password"\r\n\r\n«abc»\r\n--a',
        "failed password=«a#b;Cdef» status=401",
        "run --adminPassword «:abc» -v",
        '  File "a.py", line 3, in login\n    connect(host, password="«abc»")',
        "wrong password: «sunshine» for ann",
        "user ann password: «sunshine» error: denied",
        "reset password: «sunshine» user: ann",
        "Updated password: «sunshine» successfully",
        "username/password: «ann/sunshine»",
        "using api_key: «sunshine» region: eu",
        "PASS: «test1234»",
        "first_token=«madeUp1234» time_to_first_token=12345678",
        "a=1&password=«Bearer a!b»&c=1",
        "failed password=«,Made=u!p» status=401",
        "api_key=«decode('sunshine')»",
        "    f(é, c.password, user)\n      │  │ │         └ 'ann'\n      │  │ └ '«a b»'\nKeyError",
        "    f(api_key, user)\n      |        -> 'ann'\n      -> \"«it's long...»\nKeyError",
        "│ │ 'password':    │ │\n│ │ '«a b»', │ │",
        "<name>password</name>\n<value><string>«a b»</string></value>",
        "Authorization: Token «made1&Up2=x3»",
        "redis://:«a@b/c»@cache:6379/0",
        "arn:shop:api_key:«abc»",
        "/login?password=«['a', 'b']» sent",
        "ERROR,ann,password=«(a, b)»,401",
        "/login?password=«(a»&note=b)",
        'failed password=«"a b=c"!» status=401',
        "failed password=«ab|cd|ef» pwd=«a</b>c» status=401",
        "12:00|ERROR|failed password=«abc»|401|done",
        "password => «YWJjZA==»",
        "api_key=«SecretStr('sunshine')» secret_key=«my.own.key» app_key=«$UNSHINE»",
        '{"api_key": "«Key sunshine»"}',
        "token=«Optional[madeUp1234]» token=«('madeUp1234',)» token=«123456789.987654321»",
        "failed to log in with password: «sunshine» twice",
        "failed to reset password: «hunter2» is too short",
        "spring.datasource.password: «sunshine»",
        "Invalid API key: «abc123»",
        "https://x-access-token:«abc»@example.com/a.git",
        "curl -H 'Authorization: ApiKey «a*b@c1»' -H 'Cookie: sid=«ab»' localhost",
        f'Authorization: Digest username="ann", response="«{RANDOM}»"',
        f"Authorization: AWS4-HMAC-SHA256 SignedHeaders=host, Signature=«{RANDOM}»",
        '{"set-cookie": ["sid=«ab»; Path=/; HttpOnly", "theme=dark"]}',
        f"Cookie: csrftoken=«{RANDOM}»; theme=dark; a=«{RANDOM}»",
        "Endpoint=sb://a/;SharedAccessKeyName=root;SharedAccessKey=«ab+c=»",
        f'private_key="-----BEGIN PRIVATE KEY-----\n«{RANDOM}\nMIIa»',
        f"-----BEGIN PRIVATE KEY-----\n«{RANDOM}\nMIIa»\nTraceback (most recent call last):",
        "E|password=«Zq7w|Xk93Lm»|401",
        "a,b,password=«Zq7w,Xk93Lm»,401",
        'msg="x password="« madeUp1»"}',
        '5" disk password=«" madeUp1"-x»',
        'DB_PASSWORD=«"a\nmadeUp1"!»',
        'DB_PASSWORD=«"a»\nSIZE=5"!',
        "password: «sunshine mismatch»",
        "password: «TrialAndError»",
        "login password: «sunshine» mismatch",
        "docker run -e SECRET_KEY=«abc,» shop",
        "user=ann api_key=«0» status=401",
        "password=«i&rjm=A,%x» pwd=«a!b»&msg=hi",
        'failed password=«"ab">c7» status=401',
        "Authorization: Bearer «ZqguGa1&ZqqFzW5=ZqVhpD8»",
        "Authorization: Token «ZqguGa1&ZqqFzW=ZqVhpD8»",
        "got password=«Negotiate madeUp1» for ann",
        "token=«Token(value=x1y2z3a4b5)» token=«Token{value=x1y2z3a4b5}»",
        "token=«q(phO8E)» token=«3TQFVB<Q8)» token=«bxjqgsxhcev»",
        "<p>{&quot;password&quot;: &quot;«a\\&quot; &lt;b»&quot;, &quot;n&quot;: 1}</p>",
        "got password=&#39;«a b»&#39; status=401",
        "https://ann:«7a/b+c/d»@git/a@b",
        "password=«abc,» user=ann status=401",
        "password=«abc», user=ann, status=401",
        "started\nuser=\"o'neil\" password=«abc',» status=401\nstopped",
        '["A=b", "DB_PASSWORD=«a B_CD=e»"] ["DB_PASSWORD=«a B_CD=e»", "A=b"]',
        "JUPYTER_TOKEN=«mysecrettoken»",
        '{"token": "«my-secret-token»"} token=«tirosaneko»',
        "got token: «bxjqgsxhcev»",
        "connecting using token: «mysecrettoken»",
        "pwd=«/x» Server=db;Pwd=«/K3madeUp7xq/0zw»;Uid=ann",
        "has_api_key=«madeUp1234»",
        "run '--password=«ab ETY=cd»' 'a b'",
        "HOME=/root\nSECRET_KEY=«> ab cd»\nLANG=C",
        'Host: a\r\nX-Api-Key: «"ab" }&»\r\nAccept: */*',
        'DB_PASSWORD="«a b»" # the primary',
        "12:00:00 [main] app[7]: user=ann password=«'abc,» status=401",
        "login(name=a user=ann password=«abc») status=401",
        "HOME=/root\nDB_PASSWORD=«ab zkw:cd»\nLANG=C",
        'DB_PASSWORD=«"ab",6 cd»',
        "INFO user=ann token=«Token(id=1 value=Xk29dkLq9zPw)» status=401",
        "user=ann secret=«{id=abc key=madeUp123}» status=401",
        "got token: '«mysecrettoken»'",
        'API_KEY="«abc»" s3cmd ls',
        'DB_PASSWORD="«abc»" $HOME/bin/run 2>&1',
        "│ password = '«a b │\n│     c d»'+28 │\n│ user = 'ann' │",
        "│ password = '«a │\n│     bcd»… │\n│ user = 'ann' │",
    ],
)
def test_a_secret_ends_with_the_syntax_around_it(marked):
    assert_masks_marked_text(marked)


@pytest.mark.parametrize(
    "line",
    [
        '{"time_to_first_token": 0.2345123, "eos_token": "<|endoftext|>", "max_tokens": 12345678}',
        "time_per_token=12.345678ms bypass=cache pass=12 fail=0",
        "Invalid token: ExpiredSignatureError",
        "Invalid token: jwt.exceptions.DecodeError('Not enough segments')",
        "failed to refresh token: ConnectionError: pool timed out",
        "failed to get access token: oauth2: cannot fetch token: 401 Unauthorized",
        'failed to get access token: Post "https://example.com": EOF',
        "failed to reset password: connection refused",
        "Error hashing password: bcrypt: cost out of range",
        "invalid password: must have 8 characters",
        "update password: sql: no rows in result set",
        "Created secret: db-credentials",
        "could not load private key: /etc/ssl/a.key: No such file",
        '  File "a.py", line 3, in f\n    password = request.POST.get("password")',
        "Name:DSN,Value:$(USER):$(PASSWORD)@tcp($(HOST))/",
        "Loading private key: /etc/ssl/a.key",
        "Missing API key: set OPENAI_API_KEY",
        "--- PASS: TestLogin (0.00s)",
        '  File "a.py", line 3, in login\n    password = get_password(user)',
        '  File "a.py", line 3, in login\n    connect(host, password=password)',
        '{"token": "Rejected reason=expired"}',
        "open /etc/passwd: permission denied",
        "POST /api/reset-password: 500 Internal Server Error",
        "12:00:00,123 ERROR shop.auth.password: mailer stopped",
        "celery@worker1.prod.internal ready. git@github.com:shop/web.git",
        "the --password option is deprecated, use --password-stdin",
        'secret="kube-system/tls" arn:aws:secretsmanager:eu-west-1:1:secret:shop',
        "Client(api_key=api_key, secret_key=settings.KEY, access_token=os.environ['TOKEN'])",
        f"session_id={RANDOM} sessionId={RANDOM} sessionid = 0x14ed93111f20005 auth=basic",
        'msg="enter password=" user="ann"',
        "password: connection refused",
        "unexpected token: identifier",
        "Unexpected token: 'function'",
        "PWD=/go OLDPWD=/WebApp/src pwd=/.cache pwd=/C/Users/ann",
        "token=unauthorized token=REDACTED token=undefined",
        'has_api_key=1 use_password=0 {"hasPassword": 1}',
        "PWD=/ OLDPWD=/Users/ann pwd=/u01/app pwd=/my-app",
        "invalid password: ValidationError",
        "failed to reset password: SMTPError",
        "could not load private key: /etc/ssl/shop: No such file",
        "token=Token(type=NAME, value=identifier)",
        "https://example.com:8443/a@b.c http://host:port/a@b",
    ],
)
def test_text_that_only_mentions_a_secret_stays(line):
    assert_masks_marked_text(line)


def test_the_quotes_of_two_wrappers_enclose_no_sql_password():
    chain = ["python-bytes", "nginx"]

    [masked] = masked_lines(RULE, [wrapped('["PASSWORD=\'abc", "A=b"]', chain)])

    assert unwrapped(masked, chain) == '["PASSWORD=MASKED-x", "A=b"]'


def test_the_cookies_and_credentials_in_the_headers_of_a_record_are_masked():
    def record(secret):
        cookies = (b"Cookie", b"theme=dark; sid=" + secret)
        return PlainRecord(b"", None, (cookies, (b"authorization", b"ApiKey " + secret)))

    assert masked_records(RULE, [record(b"a*b1")]) == [record(b"MASKED-x")]


def test_the_version_of_a_package_or_a_browser_is_no_ip_address():
    assert_masks_marked_text(
        "KB1~amd64~~6.1.1.0 UP.Browser/6.2.3.3.c.1.101 from «6.1.1.0»",
        MaskRule("x", ("ip-address",)),
    )


def test_a_field_is_masked_at_the_end_of_a_name_that_a_detector_knows():
    assert_masks_marked_text("api.key=«missing»", MaskRule("x", ("api-key",), ("key",)))


@pytest.mark.parametrize(
    ("line", "digest"),
    [
        ("password=hunter2, user=ann", "05d210d8af05129c"),
        ("(password=hunter2)", "05d210d8af05129c"),
        ("/?password=a%26b&c=1", "34e621c0c6713655"),
        ('{"password": "a\\"b"}', "d12c3a623eb0c47e"),
        ("SET password = 'it''s'", "4a4599e1f2d3f9e9"),
        ("password=md5('a b')", "a3af728fff28a8fd"),
        ("mysql -uann -p'a b'", "cfae67f031d2e82f"),
        ("Authorization: Bearer abcd1234efgh", "8862c49c54aa56d5"),
        ('{"access_token": "Bearer abcd1234efgh"}', "8862c49c54aa56d5"),
        ("X-Api-Key:[key12345678]", "a75de6948244bfdc"),
        ("private_key='-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgkq'", "ca7f3f6bc91497d3"),
    ],
)
def test_a_secret_has_the_hash_that_version_0_5_0_stored(line, digest):
    [masked] = masked_lines(MaskRule("x", RULE.detectors, hash_key=b"key"), [line])

    assert re.findall(r"MASKED-x-(\w+)", masked) == [digest]
