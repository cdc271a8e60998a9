"""RabbitMQ's client rstream with sub-entries, which the servers store and confirm as a whole."""

from tools.benchmarks.peers.clients import rabbitmq_rstream
from tools.benchmarks.peers.clients.rabbitmq_rstream import Window, by_partition, flush, streams_of
from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

# rstream builds a sub-entry by repeated concatenation, so much larger ones are slower.
_ENTRY_BYTES = 32 * 1024
# The maximum number of sub-entries in flight.
_WINDOW_ENTRIES = 300


class Client(rabbitmq_rstream.Client):
    """``send_sub_entry``, without compression."""

    async def produce_bulk(self, topic: str, load: Load) -> Rate:
        count, window = 0, Window()
        producer = await self._used_producer(topic)
        stopwatch = Stopwatch(self.servers)
        for chunk in load.chunks():
            step = _ENTRY_BYTES // len(chunk.values[0])
            for stream, values in zip(streams_of(topic), by_partition(chunk), strict=True):
                for at in range(0, len(values), step):
                    window.sent += 1
                    entry = values[at : at + step]
                    await producer.send_sub_entry(
                        stream, entry, on_publish_confirm=window.confirmed
                    )
                await flush(producer, topic)
                await window.wait_for_room(_WINDOW_ENTRIES)
            count += len(chunk)
        await window.wait_for_room(0)
        rate = stopwatch.stop(count)
        await producer.close()
        return rate
