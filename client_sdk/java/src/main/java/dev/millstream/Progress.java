package dev.millstream;

/** How far the application has come in one partition. Each mark is null until it is known. */
final class Progress {
  /** The next offset, and the leader epoch of the record before it, which may be null. */
  record Mark(long offset, Integer leaderEpoch) {}

  Mark polled;
  // What the application is known to be done with: it has polled again, or committed.
  Mark processed;
  // Null again once the coordinator has stored or refused it.
  Mark toCommit;
  Mark committed;
  MillstreamException commitError;

  void markProcessed() {
    processed = polled;
  }

  void commitProcessed() {
    if (processed != null && !processed.equals(committed)) {
      toCommit = processed;
    }
  }

  /** Moves past offsets without records, so that a commit can reach the end of a compacted log. */
  void skipTo(Mark gapEnd) {
    if (processed != null && processed.equals(polled)) {
      processed = gapEnd;
    }
    polled = gapEnd;
  }

  void moveTo(long offset) {
    polled = new Mark(offset, null);
    if (processed != null && processed.offset() > offset) {
      processed = polled;
    }
  }
}
