package dev.millstream;

/** Runs a task when the JVM exits, unless it is removed before. */
final class ExitHook {
  private static final Thread NOT_A_HOOK = new Thread();

  private final Thread thread;

  ExitHook(String name, Runnable task) {
    thread = new Thread(task, name);
    try {
      Runtime.getRuntime().addShutdownHook(thread);
    } catch (IllegalStateException exiting) {
      // The caller is itself a shutdown hook, and has to close its client.
    }
  }

  static boolean exiting() {
    return !remove(NOT_A_HOOK);
  }

  void remove() {
    remove(thread);
  }

  /** Returns false if it is too late. */
  private static boolean remove(Thread hook) {
    try {
      Runtime.getRuntime().removeShutdownHook(hook);
      return true;
    } catch (IllegalStateException exiting) {
      return false;
    }
  }
}
