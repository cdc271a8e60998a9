package dev.millstream;

/** How far the application has come in one partition. Each mark is null until it is known. */
final class Progress {
  /** The next offset, and the leader epoch of the record before it, which may be null. */
  record Mark(long offset, Integer leaderEpoch) {}

  /** A mark to commit, and how often the application had sought when it reached that mark. */
  record Commit(Mark mark, long seeks) {}

  Mark polled;
  // What the application is known to be done with: it has polled again, committed or sought.
  Mark processed;
  // Null again once the coordinator has stored or refused it.
  Commit toCommit;
  Mark committed;
  MillstreamException commitError;
  private long seeks;
  private long committedSeeks;

  void markProcessed() {
    processed = polled;
  }

  void commitProcessed() {
    if (processed != null && (!processed.equals(committed) || seeks > committedSeeks)) {
      commit(processed);
    }
  }

  void commit(Mark mark) {
    toCommit = new Commit(mark, seeks);
  }

  /** Only the first offset that is stored after a seek may replace a higher one. */
  boolean rewinds(Commit commit) {
    return commit.seeks() > committedSeeks;
  }

  void stored(Commit commit) {
    committed = commit.mark();
    committedSeeks = commit.seeks();
  }

  /** Notes that the application has chosen the position, and so is done with all before it. */
  void markSought() {
    seeks++;
    markProcessed();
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
