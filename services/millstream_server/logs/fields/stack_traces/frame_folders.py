"""Distinguishes the files whose name many packages share, such as ``views.py``, by their folder.

``/srv/shop/orders/views.py`` becomes ``orders/views.py``. Many packages also share a folder such as
``api``, so it keeps its parent: ``orders/api/views.py``. A deployment may rename the folder that
contains its code, so ``/srv/releases/7/views.py`` becomes ``./views.py``. A folder such as ``v2``
may be a release too, so it is omitted.

Version 0.6.0 calls all of these ``views.py``. Because that is no longer the name of any, a stored
query for it can still find them all, while the query for each new name finds only its own lines.
"""

import re
from itertools import filterfalse

_SHARED_STEM = (
    r"(?:__init__|actions|admin|auth|base|client|commands|consumers|controllers?|crud|dependencies"
    r"|endpoints|filters|forms|handlers?|helpers|index|jobs|managers|middlewares?|mixins|models?"
    r"|mutations|page|permissions|queries|repositor(?:y|ies)|resolvers?|resources|route[rs]?"
    r"|routers|schemas?|selectors|serializers|services?|signals|tasks|urls|utils?|validators"
    r"|views?|viewsets)"
)
_SHARED_NAME = re.compile(rf"{_SHARED_STEM}\.(?:py|[cm]?[jt]s|[jt]sx)|index\.php|mod\.rs")
_SHARED_FOLDER = re.compile(rf"{_SHARED_STEM}|apis?|rest|graphql|internal|public|management")
_FOLDERS_MAX = 3
_VERSION = re.compile(r"v\d++(?:(?:alpha|beta|_)\d*+)?")
# The name of a package has no digits or dots, unlike a version, a date or most hashes.
_PACKAGE = re.compile(r"(?:[^\W\d]|-){1,60}")
_DEPLOYMENT = re.compile(
    r"app|src|source|code|dist|build|out|lib|srv|opt|www|html|task|workspace|current|releases?|tmp.*"
    r"|(?:.*[-_])?(?:blue|green|old|new|latest|prod|production|staging|canary)"
    r"|(?:.*-)?[a-f]{7,}(?:-.*)?",
    re.IGNORECASE,
)
_FOLDER = re.compile(
    rf"(?<![^( ])(?:\./|(?:{_PACKAGE.pattern}/){{1,{_FOLDERS_MAX}}})"
    rf"(?=(?:{_SHARED_NAME.pattern})(?![^) ]))"
)


def file_label(path: str, *, is_application: bool) -> str:
    """Return the name of a frame's file, with a folder if the application may have it twice."""
    folders, _, file = path.replace("\\", "/").rpartition("/")
    if not (is_application and _SHARED_NAME.fullmatch(file)):
        return file
    kept: list[str] = []
    for folder in filterfalse(_VERSION.fullmatch, reversed(folders.split("/"))):
        if not _PACKAGE.fullmatch(folder) or _DEPLOYMENT.fullmatch(folder):
            break
        kept.insert(0, folder)
        if len(kept) == _FOLDERS_MAX or not _SHARED_FOLDER.fullmatch(folder):
            break
    return f"{'/'.join(kept) or '.'}/{file}"


def without_folders(frames: str) -> str:
    """Return a text with the labels of frames as version 0.6.0 spells it."""
    return _FOLDER.sub("", frames) if "/" in frames else frames
