"""The files from a leader are durable before they replace or extend a log."""

from types import SimpleNamespace

from millstream_protocol.v1 import sealed_copy_service_pb2 as pb
from millstream_server.sealing.broker.copies.downloads import LeaderFiles
from tests.fakes.storage import Appender

PIECE = b"0123456789"


async def test_every_downloaded_byte_is_synced():
    async def read_piece(*_, **__):
        return pb.ReadSealedFileResponse(data=PIECE)

    appender = Appender()
    image = SimpleNamespace(partition=lambda *_: SimpleNamespace(leader_epoch=1))
    context = SimpleNamespace(
        node_id=2,
        cluster=SimpleNamespace(image=image),
        counters=SimpleNamespace(replication_bytes_in=0),
    )
    peers = SimpleNamespace(sealed_copy_stub=lambda *_: SimpleNamespace(ReadSealedFile=read_piece))
    thread = SimpleNamespace(submit=lambda job, done: done(job(), None))
    leader = LeaderFiles(context, peers, thread, appender.log, (1, 1))
    _, paths = appender.log.sealer.new_targets("copying-")
    segment = pb.SealedSegmentFiles(parquet_bytes=30, index_bytes=20, outline_bytes=10)
    await leader.download(segment, paths, with_outline=True)
    synced = map(appender.files.durable_size, (paths.parquet, paths.index, paths.outline))
    assert list(synced) == [30, 20, 10]
