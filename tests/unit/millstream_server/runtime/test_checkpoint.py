"""Checkpoints are replaced as a whole, even if a step fails or the power is lost."""

import errno
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    decode_checkpoint,
    encode_checkpoint,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.folders import make_durable_folder
from tests.fakes.memory_files import Fault, MemoryFiles

PATH = "/data/point"


def files_with(payload: bytes) -> MemoryFiles:
    files = MemoryFiles()
    make_durable_folder(files, "/data")
    write_checkpoint(files, PATH, payload)
    return files


@given(st.binary(max_size=200))
def test_a_payload_is_read_as_it_was_written(payload: bytes) -> None:
    assert decode_checkpoint(encode_checkpoint(payload)) == payload


def test_a_missing_checkpoint_is_none() -> None:
    files = MemoryFiles()
    files.make_directory("/data")
    assert read_checkpoint(files, PATH) is None


def test_every_cut_and_every_flipped_byte_is_found() -> None:
    data = encode_checkpoint(b'{"epoch": 7}')
    for size in range(len(data)):
        with pytest.raises(CorruptCheckpointError):
            decode_checkpoint(data[:size])
    for position in range(len(data)):
        damaged = bytearray(data)
        damaged[position] ^= 0x20
        with pytest.raises(CorruptCheckpointError):
            decode_checkpoint(bytes(damaged))


def test_a_write_survives_power_loss() -> None:
    files = files_with(b"one")
    write_checkpoint(files, PATH, b"two")
    files.power_loss()
    assert read_checkpoint(files, PATH) == b"two"


def test_a_failure_or_power_loss_at_every_step_leaves_one_payload_whole() -> None:
    for name in ("open", "truncate", "write", "sync", "rename", "sync_directory"):
        for seed in range(10):
            files = files_with(b"the old payload")
            files.faults = [Fault(name, error=errno.EIO, short_bytes=20)]
            with pytest.raises(OSError, match=r"Input/output"):
                write_checkpoint(files, PATH, b"the new, longer payload")
            files.faults = []
            files.power_loss(Random(seed), keep=0.5)
            assert read_checkpoint(files, PATH) in (b"the old payload", b"the new, longer payload")


def test_removal_is_durable() -> None:
    files = files_with(b"one")
    remove_checkpoint(files, PATH)
    remove_checkpoint(files, PATH)
    files.power_loss()
    assert read_checkpoint(files, PATH) is None
