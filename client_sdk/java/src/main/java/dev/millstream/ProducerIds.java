package dev.millstream;

import dev.millstream.v1.AllocateProducerIdRequest;
import dev.millstream.v1.AllocateProducerIdResponse;
import dev.millstream.v1.MetadataServiceGrpc;

/** Gets the producer id that the partitions share, and another when one has run out of epochs. */
final class ProducerIds {
  final Backoff backoff;
  private final Brokers brokers;
  private AllocateProducerIdResponse newest;
  private Call<?, ?> call;

  ProducerIds(Brokers brokers) {
    this.brokers = brokers;
    backoff = new Backoff(brokers, "get a producer id");
  }

  /** Null while it is being asked for. */
  AllocateProducerIdResponse otherThan(long spentId) {
    if (newest != null && newest.getProducerId() != spentId) {
      return newest;
    }
    if (!Call.underWay(call) && backoff.due()) {
      call =
          brokers.call(
              brokers.any(),
              MetadataServiceGrpc.getAllocateProducerIdMethod(),
              AllocateProducerIdRequest.getDefaultInstance(),
              this::allocated,
              backoff::failed);
    }
    return null;
  }

  /** Returns why the last request failed if a retry is not likely to help, and otherwise null. */
  MillstreamException refusal() {
    MillstreamException last = backoff.lastError;
    return last != null && last.isFinal() && !Call.underWay(call) ? last : null;
  }

  void discard() {
    newest = null;
  }

  private void allocated(AllocateProducerIdResponse answer) {
    newest = answer;
    backoff.reset();
  }
}
