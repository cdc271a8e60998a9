"""Provides the Debian systems from which the tests of `make test NAME=virtual-machine` start."""

import shutil
from collections.abc import Iterator

import pytest

from tests.virtual_machine.guest import make_bootable
from tests.virtual_machine.root_folder import RootFolder

_PROGRAMS = ("debootstrap", "qemu-system-x86_64", "qemu-img", "mkfs.ext4", "ssh")
_PACKAGES = "debootstrap qemu-system-x86 qemu-utils e2fsprogs openssh-client"


@pytest.fixture(scope="session")
def minimal_debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RootFolder]:
    if missing := [name for name in _PROGRAMS if not shutil.which(name)]:
        pytest.exit(f"not installed: {', '.join(missing)} (Debian: apt-get install {_PACKAGES})", 1)
    root = RootFolder.install(tmp_path_factory.mktemp("minimal") / "root")
    yield root
    shutil.rmtree(root.path)


@pytest.fixture(scope="session")
def bootable_debian(
    minimal_debian: RootFolder, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RootFolder]:
    root = minimal_debian.copy(tmp_path_factory.mktemp("bootable") / "root")
    make_bootable(root)
    yield root
    shutil.rmtree(root.path)
