"""An image for the decisions of erasures. Broker 3 has only the state of alerts."""

from msgspec.structs import replace

from millstream_metadata.backup_state import BackupState
from millstream_metadata.image import ALERT_STATE_TOPIC
from tests.fakes.metadata_images import add_topic, after, image_with, topic_id

LOGS = topic_id(1)
OTHER = topic_id(2)
IMAGE = image_with(1, 2, 3)
IMAGE = after(IMAGE, add_topic(1, (1, 2), name="logs"))
IMAGE = after(IMAGE, add_topic(2, (1, 2), name="other"))
IMAGE = after(IMAGE, add_topic(3, (3,), name=ALERT_STATE_TOPIC, internal=True))


def with_erasures(*erasures, **state):
    """Return the image with some erasures, and further fields of its ``BackupState``."""
    by_number = {erasure.number: erasure for erasure in erasures}
    return replace(IMAGE, backups=BackupState(erasures=by_number, **state))
