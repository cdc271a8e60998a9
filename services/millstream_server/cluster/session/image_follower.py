"""Follows the metadata image on one metadata node, and switches to another node if necessary.

A node that hangs sends nothing, not even the pulse of a watch without changes. A node that is cut
off from the quorum still sends pulses, but the controller reports newer versions in its responses
to heartbeats. In both cases this node follows another one after ``image_timeout_ms``. The image
does not go back to an older version by that (invariant 3, node sessions).
"""

import asyncio
import random
from typing import Any

import grpc
import structlog
from google.protobuf.message import DecodeError

from millstream.shared.backoff import Backoff
from millstream_metadata.image_codec import CorruptImageError
from millstream_metadata.metadata_version import NewerMetadataError
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import FailStop
from millstream_raft.membership.members import membership_from
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.session.followed_image import FollowedImage, ImageGapError
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.rpc.errors import error_of, raise_status

_log = structlog.get_logger()
# This many pulses may be late or lost before the node counts as hung.
_PULSES = 3


class ImageFollower:
    """Keeps one ``WatchImage`` stream open, to any metadata node that responds."""

    def __init__(
        self,
        followed: FollowedImage,
        channels: MetadataChannels,
        identity: NodeIdentity,
        history: KnownHistory,
        config: ClusterConfig,
        random: random.Random,
        fail_stop: FailStop = exit_process,
    ) -> None:
        """``fail_stop`` stops the process if the metadata is too new for this software."""
        self._fail_stop = fail_stop
        self._followed = followed
        self._channels = channels
        self._identity = identity
        self._history = history
        self._config = config
        self._random = random
        # How long the next node may take to send the image; doubled after each node that took too
        # long.
        self._timeout_ms = config.image_timeout_ms
        self._call: grpc.aio.UnaryStreamCall[Any, Any] | None = None
        self._following: str | None = None
        # The watches that have ended since the last image arrived.
        self._failures = 0
        # Address to follow next; set while this node is leaving the current metadata node.
        self._next_address: str | None = None

    def switch_to(self, address: str) -> None:
        """Switch from the followed metadata node, which is behind, to the node at this address. If
        that is the same node, switch to any other node."""
        if self._call is None or self._next_address is not None:
            return
        others = [other for other in self._channels.addresses if other != self._following]
        if address in others or not others:
            self._next_address = address
        else:
            self._next_address = self._random.choice(others)
        self._call.cancel()

    def learn_voters_from(self, address: str) -> None:
        """Follow the node at this address, which knows of a later membership. The followed node may
        have missed its own removal, and would then never send that membership."""
        if address != self._following:
            self.switch_to(address)

    async def run(self) -> None:
        """Follow until cancelled."""
        backoff = Backoff(
            self._config.reconnect_ms_min, self._config.reconnect_ms_max, self._random
        )
        addresses = self._in_order_of_trying()
        address = addresses[0]
        while True:
            error = await self._follow_or_fail(address, backoff)
            level = (
                _log.error
                if error.reason in (Reason.CLUSTER_MISMATCH, Reason.INTERNAL)
                else _log.info
            )
            level("no longer following the metadata", address=address, reason=str(error))
            self._failures += 1
            if self._failures > len(addresses):
                self._channels.start_over()
            if set(addresses) != set(self._channels.addresses):
                addresses = self._in_order_of_trying()
            if self._next_address is not None:
                address, self._next_address = self._next_address, None
            else:
                turn = addresses.index(address) + 1 if address in addresses else 0
                address = addresses[turn % len(addresses)]
                await asyncio.sleep(backoff.next_ms() / 1000)

    def _in_order_of_trying(self) -> list[str]:
        """Spread the nodes of a cluster over the voters. A voter tries itself first."""
        addresses = self._channels.addresses
        self._random.shuffle(addresses)
        return sorted(addresses, key=lambda address: address != self._identity.address)

    def _take_membership(self, response: pb.WatchImageResponse, address: str) -> None:
        is_news = self._channels.learn(membership_from(response.membership))
        if not is_news and self._channels.node_id_at(address) not in self._channels.voters:
            raise ServiceError(Reason.UNAVAILABLE, "the metadata node has missed its removal")

    async def _follow_or_fail(self, address: str, backoff: Backoff) -> ServiceError:
        """Follow one node until that fails, and return the error."""
        try:
            await self._follow(address, backoff)
        except grpc.aio.AioRpcError as call_error:
            return error_of(call_error)
        except ServiceError as error:
            return error
        except TimeoutError:
            self._timeout_ms = min(2 * self._timeout_ms, self._config.call_timeout_ms)
            return ServiceError(Reason.TIMED_OUT, "the metadata node does not respond")
        except NewerMetadataError as error:
            self._fail_stop(str(error))
        except (ImageGapError, CorruptImageError, DecodeError) as damage:
            return ServiceError(Reason.INTERNAL, str(damage))
        except asyncio.CancelledError:
            # grpc.aio reports a call cancelled here as if the reading task had been cancelled.
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            if self._next_address is None:
                return ServiceError(Reason.UNAVAILABLE, "the channel to the node was replaced")
            return ServiceError(Reason.UNAVAILABLE, "the metadata node is behind the quorum")
        except Exception as failure:  # noqa: BLE001 - without this task the image is never updated
            _log.exception("following the metadata failed", address=address)
            return ServiceError(Reason.INTERNAL, repr(failure))
        return ServiceError(Reason.UNAVAILABLE, "the watch ended")

    async def _follow(self, address: str, backoff: Backoff) -> None:
        request = pb.WatchImageRequest(
            node_id=self._identity.node_id,
            cluster_id=self._identity.cluster_id,
            history_id=self._history.history_id,
        )
        call = self._channels.stub(address).WatchImage(request)
        self._call, self._following = call, address
        silence_s = self._timeout_ms / 1000
        try:
            chunks: list[bytes] = []
            chunk_bytes = 0
            while True:
                async with asyncio.timeout(silence_s):
                    response = await call.read()
                if not isinstance(response, pb.WatchImageResponse):
                    await raise_status(call)
                    return
                if response.membership.voters:
                    self._take_membership(response, address)
                if not (response.image_chunk or response.image_complete):
                    self._followed.take_entries(response)
                    continue
                chunk_bytes += len(response.image_chunk)
                if chunk_bytes > self._config.image_bytes_max:
                    raise CorruptImageError("the image exceeds image_bytes_max")
                chunks.append(response.image_chunk)
                if response.image_complete:
                    self._followed.take_snapshot(b"".join(chunks))
                    chunks = []
                    backoff.reset()
                    self._failures = 0
                    self._timeout_ms = self._config.image_timeout_ms
                    silence_s = max(self._timeout_ms, _PULSES * response.pulse_interval_ms) / 1000
                    _log.debug("following the metadata", address=address, version=response.version)
        finally:
            self._call = self._following = None
            call.cancel()
