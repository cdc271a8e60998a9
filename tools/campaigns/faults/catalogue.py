"""The fault classes that ``make faults FAULTS=`` accepts, and which of them work on this
machine."""

from tools.campaigns.faults.archive_faults import DeposedUploader, UnreliableArchive
from tools.campaigns.faults.client_faults import Clients, Membership
from tools.campaigns.faults.disk_faults import (
    CorruptSealedFile,
    FailedSync,
    FullDisk,
    InterruptedCatchUp,
    NoDescriptorsOrReadOnly,
    PowerLoss,
    ReplacedDisk,
    SlowSync,
    tracing_works,
)
from tools.campaigns.faults.fault import Fault
from tools.campaigns.faults.link_faults import (
    FlippedBits,
    IsolateLeader,
    Partition,
    Resets,
    Slowness,
    Stall,
)
from tools.campaigns.faults.process_faults import (
    FileSize,
    Kill,
    KillAll,
    KillDuringCopy,
    KillDuringOperation,
    KillLeader,
    KillWorkers,
    Pause,
    Rolling,
)

CLASSES: dict[str, tuple[type[Fault], ...]] = {
    "F1": (Kill,),
    "F1-leader": (KillLeader,),
    "F1-all": (KillAll,),
    "F2": (Rolling,),
    "F3": (Pause,),
    "F4": (Partition,),
    "F4-leader": (IsolateLeader,),
    "F5": (Slowness, Stall),
    "F6": (Resets,),
    "F7": (FlippedBits,),
    "F8": (FullDisk,),
    "F9": (NoDescriptorsOrReadOnly,),
    "F10": (FailedSync,),
    "F11": (SlowSync,),
    "F12": (FileSize,),
    "F13": (PowerLoss,),
    "F16": (ReplacedDisk,),
    "F19": (Membership,),
    "F20": (Clients,),
    "F21": (KillWorkers,),
    "F22": (UnreliableArchive,),
    "F23": (DeposedUploader,),
    "F24": (KillDuringOperation,),
    "F25": (KillDuringCopy,),
    "F26": (CorruptSealedFile,),
    "F27": (InterruptedCatchUp,),
}
# These classes run only when they are named, because they need an otherwise healthy cluster.
CLASSES_ALONE = ("F1-leader", "F1-all", "F4-leader")
# These classes move leaders only in a planned way, if at all, so they excuse no lost record.
CLASSES_WITHOUT_FAILOVER = ("F2", "F19", "F20", "F21", "F22")
_NEED_DISKS = ("F8", "F13")
_NEED_ARCHIVE = ("F22", "F23")
_NEED_TRACING = ("F10", "F11")


def choose(wanted: list[str], *, disks: bool, archive: bool) -> tuple[list[str], dict[str, str]]:
    """Return the wanted classes (by default all but ``CLASSES_ALONE``), and the reason for each
    that cannot be injected on this machine. Raises ValueError for an unknown name."""
    unknown = [name for name in wanted if name not in CLASSES]
    if unknown:
        raise ValueError(
            f"no such fault: {', '.join(unknown)}; the faults are {', '.join(CLASSES)}"
        )
    wanted = wanted or [name for name in CLASSES if name not in CLASSES_ALONE]
    skipped: dict[str, str] = {}
    if not disks:
        skipped |= dict.fromkeys(
            _NEED_DISKS, "mounting file systems is not permitted on this machine"
        )
    if not archive:
        skipped |= dict.fromkeys(_NEED_ARCHIVE, "minio is not installed, or ARCHIVE is 0")
    if any(name in wanted for name in _NEED_TRACING) and not tracing_works():
        skipped |= dict.fromkeys(_NEED_TRACING, "attaching strace is not permitted on this machine")
    return wanted, {name: why for name, why in skipped.items() if name in wanted}
