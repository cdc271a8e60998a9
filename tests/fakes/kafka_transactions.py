"""A transactional Kafka producer that sends one request at a time, for tests of the protocol."""

import datetime

from tests.fakes.kafka_admin import KafkaAdmin
from tests.waiting import wait_until

HOUR = datetime.timedelta(hours=1)


class KafkaTransactions(KafkaAdmin):
    """A connection with a transactional id. ``producer`` holds the producer id and the epoch."""

    def __init__(self, address, transactional_id):
        super().__init__(address)
        self.id = transactional_id
        self.producer = (-1, -1)

    @classmethod
    def at_coordinator(cls, bootstrap, transactional_id):
        with cls(bootstrap, transactional_id) as first:
            wait_until(lambda: not first.find().error_code)
            found = first.find()
        return cls(f"{found.host}:{found.port}", transactional_id)

    def find(self):
        return self.ask("find_coordinator", 3, key=self.id, key_type=1)

    def init(self, version=None, timeout=HOUR, current=None):
        """Send InitProducerId, and return its error code."""
        fields = {"transactional_id": self.id, "transaction_timeout": timeout}
        if current is not None:
            fields["producer_id"], fields["producer_epoch"] = current
        given = self.ask("init_producer_id", version, **fields)
        if not given.error_code:
            self.producer = given.producer_id, given.producer_epoch
        return given.error_code

    def start(self):
        """Take over the id, with retries while the coordinator loads its shard."""
        wait_until(lambda: not self.init())

    def add(self, *partitions, version=None):
        """Add pairs of a topic and a number, and return their error codes."""
        topics = [{"name": name, "partitions": (number,)} for name, number in partitions]
        fields = self._identity() | {"topics": topics}
        named = {f"v3_and_below_{name}": value for name, value in fields.items()}
        results = self.ask("add_partitions_to_txn", version, **named).results_by_topic_v3_and_below
        return [one.results_by_partition[0].partition_error_code for one in results]

    def add_group(self, group_id, version=None):
        fields = self._identity() | {"group_id": group_id}
        return self.ask("add_offsets_to_txn", version, **fields).error_code

    def end(self, *, commit, version=None):
        return self.ask("end_txn", version, **self._identity(), committed=commit).error_code

    def describe(self):
        """kio cannot read the response unless the id is unknown or its transaction is open."""
        return self.ask("describe_transactions", transactional_ids=(self.id,)).transaction_states[0]

    def listed(self, **filters):
        """Return the states by transactional id."""
        response = self.ask("list_transactions", **filters)
        assert not response.error_code
        return {one.transactional_id: one.transaction_state for one in response.transaction_states}

    def write_marker(self, topic, number, *, commit=False):
        marker = {
            "producer_id": self.producer[0],
            "producer_epoch": self.producer[1],
            "transaction_result": commit,
            "topics": [{"name": topic, "partition_indexes": (number,)}],
        }
        (result,) = self.ask("write_txn_markers", markers=[marker]).markers
        return result.topics[0].partitions[0].error_code

    def _identity(self):
        names = ("transactional_id", "producer_id", "producer_epoch")
        return dict(zip(names, (self.id, *self.producer), strict=True))
