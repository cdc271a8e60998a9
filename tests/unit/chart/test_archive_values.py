"""The chart's values for the archive."""

import pytest

from tests.helm.rendering import CheckError, render_chart

pytestmark = pytest.mark.slow


def pods_of(objects):
    return {
        item["metadata"]["name"].removeprefix("millstream-"): item["spec"]["template"]["spec"]
        for item in objects
        if item["kind"] == "StatefulSet"
    }


def test_all_nodes_get_the_url_and_only_brokers_get_the_keys():
    objects = render_chart(
        "--set",
        "shape=separate,archive.url=s3://logs/a,archive.endpoint=http://minio:9000,"
        "archive.region=eu-west-1,archive.existingSecret=keys",
    )
    maps = {item["metadata"]["name"]: item["data"] for item in objects if "data" in item}
    assert {name: value for name, value in maps["millstream"].items() if "ARCHIVE" in name} == {
        "MILLSTREAM_ARCHIVE__URL": "s3://logs/a",
        "MILLSTREAM_ARCHIVE__ENDPOINT": "http://minio:9000",
        "MILLSTREAM_ARCHIVE__REGION": "eu-west-1",
    }
    assert [
        role
        for role, pod in pods_of(objects).items()
        if {"secretRef": {"name": "keys"}} in pod["containers"][0]["envFrom"]
    ] == ["broker"]
    policies = [item["spec"]["policyTypes"] for item in objects if item["kind"] == "NetworkPolicy"]
    assert policies == [["Ingress"]]


def test_only_brokers_mount_the_claim_at_the_folder_of_the_url():
    values = "shape=separate,archive.url=file:///mnt/logs/,archive.existingClaim=share"
    pods = pods_of(render_chart("--set", values))
    broker = pods.pop("broker")
    assert {"name": "archive", "persistentVolumeClaim": {"claimName": "share"}} in broker["volumes"]
    assert {"name": "archive", "mountPath": "/mnt/logs"} in broker["containers"][0]["volumeMounts"]
    assert "archive" not in str(pods)


def test_a_restore_waits_for_all_brokers_and_gives_the_controller_the_keys():
    values = "shape=separate,restore.from=s3://logs/a,archive.existingSecret=keys"
    objects = render_chart("--set", values)
    maps = {item["metadata"]["name"]: item["data"] for item in objects if "data" in item}
    assert maps["millstream"]["MILLSTREAM_RESTORE__FROM"] == "s3://logs/a"
    assert maps["millstream"]["MILLSTREAM_RESTORE__BROKERS"] == "3"
    pods = pods_of(objects)
    assert {role for role in pods if "'keys'" in str(pods[role])} == {"broker", "metadata"}


def test_the_values_of_a_chart_without_an_archive_can_be_reused():
    assert pods_of(render_chart("--set", "archive=null,restore=null")) == pods_of(render_chart())


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("restore.from=s3://key:Hunter2@logs", "restore.from must be"),
        ("restore.from=file:///backup", "a volume that all nodes share"),
        ("restore.backup=a", "no effect without restore.from"),
        ("archive.region=eu-west-1", "no effect without archive.url"),
        ("archive.url=s3://key:Hunter2@logs", "credentials in archive.existingSecret"),
        ("archive.url=s3://logs,archive.endpoint=http://a:Hunter2@b", "without credentials"),
        ("archive.url=s3://logs,archive.existingSecret=Hunter2", "the name of a Secret"),
        ("archive.url=s3://logs,archive.existingClaim=share", "needs an archive.url with file://"),
        ("archive.url=file:///archive", "a volume that all brokers share"),
        ("archive.url=file:///var/lib/millstream/archive", "must not overlap the data folder"),
        (r"settings.archive\.url=s3://logs", "Remove it from settings"),
    ],
)
def test_archive_values_that_cannot_work_are_rejected_without_printing_secrets(values, message):
    with pytest.raises(CheckError, match=message) as raised:
        render_chart("--set", values)
    assert "Hunter2" not in str(raised.value).replace(values, "")
