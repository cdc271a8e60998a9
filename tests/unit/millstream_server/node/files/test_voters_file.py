"""``voters.json`` keeps the newest voters, and never prevents a start."""

import pytest
from structlog.testing import capture_logs

from millstream_raft.membership.members import Membership
from millstream_server.node.files.voters_file import FILE_NAME, VotersFile
from millstream_server.runtime.system.production import SystemFiles


async def test_the_last_stored_voters_are_read_after_a_restart(tmp_path):
    file = VotersFile(str(tmp_path), SystemFiles())
    assert file.read() is None
    for index in range(1, 9):
        file.store(Membership(index, {index: "[fd00::1]:9092"}))
    await file.close()
    assert VotersFile(str(tmp_path), SystemFiles()).read() == Membership(8, {8: "[fd00::1]:9092"})


@pytest.mark.parametrize("content", ["", "[]", '{"index":1}', '{"index":1,"voters":{"1":"x"}}'])
def test_an_unusable_file_is_ignored_with_a_warning(tmp_path, content):
    (tmp_path / FILE_NAME).write_text(content)
    with capture_logs() as logs:
        assert VotersFile(str(tmp_path), SystemFiles()).read() is None
    assert [line["log_level"] for line in logs] == ["warning"]


async def test_a_failed_write_is_logged(tmp_path):
    file = VotersFile(str(tmp_path / "missing"), SystemFiles())
    with capture_logs() as logs:
        file.store(Membership(1, {1: "a:1"}))
        await file.close()
    assert [line["event"] for line in logs] == ["cannot store the voters"]
