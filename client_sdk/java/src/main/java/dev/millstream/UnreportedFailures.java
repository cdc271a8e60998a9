package dev.millstream;

import java.util.LinkedHashSet;
import java.util.SequencedSet;

/** The failed records that neither a future nor a flush has reported to the application. */
final class UnreportedFailures {
  // Further failures are only counted, under the last error that is kept.
  private static final int ERRORS_MAX = 1_000;

  private final SequencedSet<Failure> failures = new LinkedHashSet<>();

  /** An error, and the number of records that it stands for. */
  static final class Failure {
    private final MillstreamException error;
    private long records;

    private Failure(MillstreamException error) {
      this.error = error;
    }
  }

  /** Counts one record, and returns the argument for {@link #remove}. */
  synchronized Failure add(MillstreamException error) {
    if (failures.size() < ERRORS_MAX) {
      failures.add(new Failure(error));
    }
    failures.getLast().records++;
    return failures.getLast();
  }

  synchronized void remove(Failure failure) {
    if (--failure.records == 0) {
      failures.remove(failure);
    }
  }

  /** Throws the first failure, if there is one, and forgets all. */
  synchronized void throwFirst() {
    MillstreamException first = first();
    failures.clear();
    if (first != null) {
      throw first;
    }
  }

  /** Returns the first failure, with the number of failed records in its message, or null. */
  synchronized MillstreamException first() {
    if (failures.isEmpty()) {
      return null;
    }
    long count = failures.stream().mapToLong(failure -> failure.records).sum();
    MillstreamException first = failures.getFirst().error;
    String summary = count == 1 ? "1 record failed: " : count + " records failed, the first with: ";
    return first.withMessage(summary + first.getMessage());
  }
}
