package dev.millstream;

/** How far the application has come in one partition. Each mark is null until it is known. */
final class Progress {
  /** The next offset, and the leader epoch of the record before it, which may be null. */
  record Mark(long offset, Integer leaderEpoch) {}

  /** A mark to commit, and how many seeks and delivered records have led to that mark. */
  record Commit(Mark mark, long seeks, long records) {}

  Mark polled;
  // Null again once the coordinator has stored or refused it.
  Commit toCommit;
  Mark committed;
  MillstreamException commitError;
  // What the application is known to be done with: it has polled again, committed or sought.
  private Mark processed;
  private long seeks;
  private long committedSeeks;
  // These count the records that polls have returned, and so number them from 1.
  private long deliveredRecords;
  private long processedRecords;
  private long committedRecords;
  // The records up to this number were delivered before the position jumped.
  private long outdatedRecords;

  /** Counts a record that a poll returns, and returns its number. */
  long countDelivery() {
    return ++deliveredRecords;
  }

  long uncommittedRecords() {
    return deliveredRecords - committedRecords;
  }

  boolean isCommitted(Origin record) {
    return record.number <= committedRecords;
  }

  /** Returns whether a commit of the record would undo a seek or a reset. */
  boolean isOutdated(Origin record) {
    return record.number <= outdatedRecords;
  }

  void markProcessed() {
    processed = polled;
    processedRecords = deliveredRecords;
  }

  void commitProcessed() {
    if (processed != null && (!processed.equals(committed) || seeks > committedSeeks)) {
      toCommit = new Commit(processed, seeks, processedRecords);
    }
  }

  /** Commits a record and all before it, unless a later one is committed or about to be. */
  void commitThrough(Origin record) {
    if (isCommitted(record) || toCommit != null && toCommit.records() >= record.number) {
      return;
    }
    // After the last record, the position may have passed a gap.
    Mark mark = record.number == deliveredRecords ? polled : record.next;
    toCommit = new Commit(mark, seeks, record.number);
    if (record.number >= processedRecords) {
      processed = mark;
      processedRecords = record.number;
    }
  }

  /** Only the first offset that is stored after a seek may replace a higher one. */
  boolean rewinds(Commit commit) {
    return commit.seeks() > committedSeeks;
  }

  void stored(Commit commit) {
    committed = commit.mark();
    committedSeeks = commit.seeks();
    committedRecords = commit.records();
  }

  /** Notes that the application has chosen the position, and so is done with all before it. */
  void markSought() {
    seeks++;
    outdatedRecords = deliveredRecords;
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
    if (polled != null && polled.offset() > offset) {
      outdatedRecords = deliveredRecords;
    }
    polled = new Mark(offset, null);
    if (processed != null && processed.offset() > offset) {
      processed = polled;
    }
  }
}
