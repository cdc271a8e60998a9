"""Folders behind the volumes of pods: claims that stay, empty ones, Secrets that are renewed."""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.cluster.kubelet.manifests import secret_sources

_CURRENT = "..data"
_GROUP_FOLDER_MODE = 0o2770

# The files of each Secret, by its name.
Secrets = Mapping[str, Mapping[str, bytes]]
ConfigMaps = Mapping[str, Mapping[str, str]]


class SecretVolume:
    """A folder with the files of Secrets. All change at once, as the kubelet changes them: the
    files are links into a folder that is replaced by renaming a link."""

    def __init__(self, folder: Path, volume: Mapping[str, Any], config_maps: ConfigMaps) -> None:
        self._folder = folder
        self._sources = secret_sources(volume)
        spec = volume.get("secret") or volume["projected"]
        self._mode = spec.get("defaultMode", 0o644)
        self._config_files = {
            name: text.encode()
            for source in spec.get("sources", ())
            if "configMap" in source
            for name, text in config_maps[source["configMap"]["name"]].items()
        }
        self._version = 0
        folder.mkdir(parents=True)

    def write(self, secrets: Secrets) -> None:
        """Show the content of the Secrets. Raises KeyError if a Secret or a key is missing."""
        files = dict(self._config_files)
        for name, items in self._sources:
            secret = secrets[name]
            files |= {item["path"]: secret[item["key"]] for item in items} if items else secret
        former, self._version = self._version, self._version + 1
        version = self._folder / f"..{self._version}"
        version.mkdir()
        for name, data in files.items():
            (version / name).write_bytes(data)
            (version / name).chmod(self._mode)
        (self._folder / "..data_tmp").symlink_to(version.name)
        os.rename(self._folder / "..data_tmp", self._folder / _CURRENT)
        for name in files:
            if not (self._folder / name).is_symlink():
                (self._folder / name).symlink_to(f"{_CURRENT}/{name}")
        if former:
            shutil.rmtree(self._folder / f"..{former}")


class Volumes:
    """The volumes of all pods."""

    def __init__(self, folder: Path, secrets: Secrets) -> None:
        self._folder = folder
        self._secrets = dict(secrets)
        self._mounted: list[SecretVolume] = []
        self._made = 0

    def folder_of(
        self,
        pod: str,
        name: str,
        source: Mapping[str, Any],
        config_maps: ConfigMaps,
        fs_group_policy: str = "Always",
    ) -> Path:
        """The folder to mount into a pod that begins: an old one only for a claim."""
        if "claim" in source or "persistentVolumeClaim" in source:
            shared = source.get("persistentVolumeClaim", {}).get("claimName")
            claim = self._folder / (shared or f"{source['claim']}-{pod}")
            claim.mkdir(parents=True, exist_ok=True)
            is_open = claim.stat().st_mode & _GROUP_FOLDER_MODE == _GROUP_FOLDER_MODE
            if not (fs_group_policy == "OnRootMismatch" and is_open):
                _apply_fs_group(claim)
            return claim
        self._made += 1
        folder = self._folder / f"{name}-{pod}-{self._made}"
        if "secret" in source or "projected" in source:
            volume = SecretVolume(folder, source, config_maps)
            volume.write(self._secrets)
            self._mounted.append(volume)
        elif "emptyDir" in source:
            folder.mkdir(parents=True)
        else:
            raise ValueError(f"volume {name} of {pod} is of a kind that is not played: {source}")
        return folder

    def lose(self, pod: str) -> None:
        """Give a stopped pod an empty data volume at its next start."""
        self._made += 1
        (self._folder / f"data-{pod}").rename(self._folder / f"lost-{pod}-{self._made}")

    def renew(self, secrets: Secrets) -> None:
        """Change Secrets, which all pods that mount them see."""
        self._secrets |= secrets
        for volume in self._mounted:
            volume.write(self._secrets)


def _apply_fs_group(volume: Path) -> None:
    """Open a volume to its group, as the kubelet does when it mounts the volume."""
    for path in (volume, *volume.rglob("*")):
        # The processes of a killed pod may still be removing files.
        with suppress(FileNotFoundError):
            path.chmod(path.stat().st_mode | (_GROUP_FOLDER_MODE if path.is_dir() else 0o660))
