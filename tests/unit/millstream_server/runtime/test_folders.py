"""New folders survive a power loss."""

import errno

import pytest

from millstream_server.runtime.system.folders import make_durable_folder
from tests.fakes.memory_files import Fault, MemoryFiles


def test_a_folder_and_the_parents_made_for_it_survive_power_loss() -> None:
    files = MemoryFiles()
    make_durable_folder(files, "/srv/millstream/log")
    files.power_loss()
    assert files.exists("/srv/millstream/log")


def test_a_folder_that_was_made_and_not_synced_before_is_synced_too() -> None:
    files = MemoryFiles()
    files.make_directory("/data/log")
    make_durable_folder(files, "/data")
    make_durable_folder(files, "/data/log")
    files.power_loss()
    assert files.exists("/data/log")


def test_the_parent_of_a_mounted_volume_may_be_inaccessible() -> None:
    files = MemoryFiles()
    files.make_directory("/mounted")
    files.faults.append(Fault("sync_directory", "/", errno.EACCES))
    make_durable_folder(files, "/mounted")
    with pytest.raises(PermissionError):
        make_durable_folder(files, "/new")
    files.faults[0].error = errno.EIO
    with pytest.raises(OSError, match="Input/output"):
        make_durable_folder(files, "/mounted")


def test_a_simulated_disk_forgets_folders_that_were_not_synced() -> None:
    files = MemoryFiles()
    files.make_directory("/a/b")
    files.sync_directory("/a")
    copied = files.copy()
    copied.power_loss()
    assert not copied.exists("/a")
    files.sync_directory("/")
    files.rename("/a/b", "/a/c")
    copied = files.copy()
    copied.power_loss()
    assert copied.list_directory("/a") == ["b"]
    files.sync_directory("/a")
    files.remove_tree("/a/c")
    files.power_loss()
    assert files.list_directory("/a") == ["c"]
