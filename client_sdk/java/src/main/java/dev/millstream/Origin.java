package dev.millstream;

import dev.millstream.v1.SubscribedRecord;
import java.util.AbstractList;
import java.util.List;

/**
 * The delivery of a record by a poll. An offset alone does not identify it, because the partition
 * may since have been reassigned, sought or recreated.
 *
 * <p>This is also the record's list of headers, because a Java record cannot have a private field,
 * and another component would become part of its constructor, its equality and its JSON.
 */
final class Origin extends AbstractList<Header> {
  final Progress progress;
  final long number;
  final Progress.Mark next;
  private final List<Header> headers;

  Origin(List<Header> headers, Progress progress, SubscribedRecord wire) {
    this.headers = headers;
    this.progress = progress;
    number = progress.countDelivery();
    next = new Progress.Mark(wire.getOffset() + 1, wire.getLeaderEpoch());
  }

  static Origin of(Record record) {
    if (record.headers() instanceof Origin origin) {
      return origin;
    }
    throw new IllegalArgumentException("only records that a poll has returned can be committed");
  }

  @Override
  public Header get(int index) {
    return headers.get(index);
  }

  @Override
  public int size() {
    return headers.size();
  }
}
