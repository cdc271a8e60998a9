"""``make test NAME=sql``: SQL engines run the manual's recipes on a folder and on MinIO.

The engines are a download of more than a gigabyte. PROGRAMS names a folder in which to keep them.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_server.archive.store.opening import open_store
from tests.compatibility.release import NAMES, stored_by, unpack
from tests.fakes.manifests import FOLDER
from tests.programs import installed, quick_jvm_environment
from tests.sql.archives import write_eventful_topic, write_new_topic
from tests.sql.recipes import DUCKDB_CONFIG, QUERY, code_blocks, recipe

pytestmark = pytest.mark.slow

# An extension needs exactly its own version of DuckDB, which verifies the extension's signature.
PACKAGES = ("pyspark==4.3.0", "duckdb==1.5.5", "duckdb-extension-httpfs==1.5.5")
PACKAGES += ("pandas==3.1.2", "datafusion==55.0.0")
JARS = (
    "org.apache.hadoop:hadoop-aws:3.5.0",
    "software.amazon.awssdk:bundle:2.35.4",
    "software.amazon.s3.analyticsaccelerator:analyticsaccelerator-s3:1.3.1",
)
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"


@pytest.fixture(scope="module")
def engines(tmp_path_factory) -> Path:
    folder = Path(os.environ.get("PROGRAMS") or tmp_path_factory.getbasetemp()).absolute() / "sql"
    done, wanted = folder / "installed", " ".join([*PACKAGES, *JARS])
    if not done.exists() or done.read_text() != wanted:
        maven = [installed("mvn", "maven"), "--quiet", "--batch-mode", COPY]
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--upgrade"]
        subprocess.run([*pip, "--target", folder, *PACKAGES], check=True)
        for jar in JARS:
            options = f"-Dartifact={jar}", f"-DoutputDirectory={folder / 'pyspark/jars'}"
            subprocess.run([*maven, *options], check=True)
        done.write_text(wanted)
    return folder


@pytest.fixture
async def archives(s3_bucket, tmp_path) -> dict[str, list[tuple]]:
    """The expected rows of each archive folder."""
    rows = {}
    for name, write in (("new", write_new_topic), ("eventful", write_eventful_topic)):
        (tmp_path / name).mkdir()
        for store in (open_store((tmp_path / name).as_uri()), s3_bucket.open(name)):
            rows[f"{store.url}/{FOLDER.root}"] = await write(store)
            await store.close()
    for name in NAMES:  # Real brokers wrote these archives.
        if lines := stored_by(name).get("archived_lines"):
            unpack(name, tmp_path / name)
            (topics,) = (tmp_path / name).glob("archive/*/*/topics")
            rows[topics.parent.as_uri()] = [(0, *row) for row in enumerate(lines)]
    return rows


def printed_rows(program: list[str], engines: Path, folder: Path) -> list[list[tuple]]:
    """Run a program, which appends the rows of each query to ``results``."""
    code = "\n".join(["import json", "results = []", *program, "print(json.dumps(results))"])
    environment = quick_jvm_environment() | {
        "PYTHONPATH": str(engines),
        "PYSPARK_PYTHON": sys.executable,
        "SPARK_LOCAL_IP": "127.0.0.1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    output = subprocess.check_output([sys.executable, "-c", code], cwd=folder, env=environment)
    return [[*map(tuple, rows)] for rows in json.loads(output.splitlines()[-1])]


def test_duckdb_sees_each_record_once(engines, archives, s3_bucket, tmp_path):
    (httpfs,) = engines.glob("duckdb_extension_httpfs/**/httpfs.duckdb_extension")
    setup = f"""LOAD '{httpfs}';
        CREATE SECRET (TYPE s3, KEY_ID '{s3_bucket.access_key}', SECRET '{s3_bucket.secret_key}',
            REGION '{s3_bucket.region}', ENDPOINT '{s3_bucket.endpoint.removeprefix("http://")}',
            URL_STYLE 'path', USE_SSL false)"""
    program = ["import duckdb", f"database = duckdb.connect(config={DUCKDB_CONFIG})"]
    program.append(f"database.execute({setup!r})")
    for archive in archives:
        program.append(f"database.execute({recipe('DuckDB', archive)!r})")
        program.append(f"results.append(database.execute({QUERY!r}).fetchall())")
    assert printed_rows(program, engines, tmp_path) == [*archives.values()]


def test_spark_sees_each_record_once(engines, archives, s3_bucket, tmp_path):
    s3a = {
        "endpoint": s3_bucket.endpoint,
        "endpoint.region": s3_bucket.region,
        "access.key": s3_bucket.access_key,
        "secret.key": s3_bucket.secret_key,
        "aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
        "path.style.access": "true",
    }
    settings = {
        "spark.master": "local[2]",
        "spark.driver.host": "127.0.0.1",
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.sql.shuffle.partitions": "2",
        **{f"spark.hadoop.fs.s3a.{name}": value for name, value in s3a.items()},
    }
    program = ["from pyspark.sql import SparkSession"]
    program.append(f"SparkSession.builder.config(map={settings}).getOrCreate()")
    for archive in archives:
        program.append(recipe("Spark", archive.replace("s3://", "s3a://")))
        program.append("spark.table('logs').collect()")  # Every column must be readable.
        program.append(f"results.append(spark.sql({QUERY!r}).collect())")
    assert printed_rows([*program, "spark.stop()"], engines, tmp_path) == [*archives.values()]


@pytest.mark.parametrize("library", range(3), ids=["polars", "pandas", "datafusion"])
async def test_a_dataframe_has_each_error_once(engines, tmp_path, library):
    store = open_store(tmp_path.as_uri())
    rows = await write_eventful_topic(store)
    await store.close()
    program = [
        recipe("Polars", f"{store.url}/{FOLDER.root}"),
        code_blocks("Polars")[1 + library],
        "columns = pa.table(errors).select(['partition', 'offset', 'value']).to_pydict()",
        "results.append(sorted(zip(*columns.values())))",
    ]
    expected = [row for row in rows if json.loads(row[2]).get("status") == 500]
    assert expected
    assert printed_rows(program, engines, tmp_path) == [expected]
