/** Waiting that can be aborted and leaves no timer or listener behind. */

import { MillstreamError } from "./error.js";

type Signal = AbortSignal | undefined;

/** The longest delay of Node's timers. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

// One listener per signal: thousands of sends may share it, and Node warns at eleven.
const listeners = new WeakMap<AbortSignal, Set<() => void>>();

function abortError({ reason }: AbortSignal): MillstreamError {
  return reason instanceof MillstreamError
    ? reason
    : new MillstreamError("ABORTED", "the call was aborted", { cause: reason });
}

export function throwIfAborted(signal: Signal): void {
  if (signal?.aborted) throw abortError(signal);
}

/** Calls back at the abort, or now if that is past. Returns how to stop listening. */
export function onAbort(signal: Signal, callback: (error: MillstreamError) => void): () => void {
  if (signal?.aborted) callback(abortError(signal));
  if (!signal || signal.aborted) return () => {};
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    signal.addEventListener(
      "abort",
      () => {
        for (const one of all) one();
      },
      { once: true },
    );
  }
  const listener = () => callback(abortError(signal));
  all.add(listener);
  return () => all.delete(listener);
}

/** Stops waiting at an abort; the work goes on. */
export function abortable<T>(work: Promise<T>, signal: Signal): Promise<T> {
  return new Promise((resolve, reject) => {
    work.then(resolve, reject).finally(onAbort(signal, reject));
  });
}

/** Runs work with a signal that is aborted with its parent, or as TIMED_OUT after a time. */
export async function within<T>(
  ms: number,
  message: string,
  parent: Signal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const child = new AbortController();
  const expire = () =>
    child.abort(
      new MillstreamError("TIMED_OUT", message, { retriable: true, indeterminate: true }),
    );
  const unlink = onAbort(parent, (error) => child.abort(error));
  const timer = setTimeout(expire, Math.max(ms, 0));
  if (ms <= 0) expire();
  try {
    return await work(child.signal);
  } finally {
    clearTimeout(timer);
    unlink();
  }
}

/** A condition variable. */
export class Condition {
  readonly #waiters = new Set<() => void>();

  notify(): void {
    for (const wake of this.#waiters) wake();
    this.#waiters.clear();
  }

  /** Waits for the next notification, the time or the abort. Never throws. */
  async wait(signal: Signal, ms = Infinity): Promise<void> {
    let wake = () => {};
    const woken = new Promise<void>((resolve) => {
      wake = () => resolve();
    });
    const timer = ms === Infinity ? undefined : setTimeout(wake, Math.max(Math.ceil(ms), 0));
    const unlink = onAbort(signal, wake);
    this.#waiters.add(wake);
    await woken;
    this.#waiters.delete(wake);
    clearTimeout(timer);
    unlink();
  }

  /** Waits until `find` returns something other than false or undefined. Throws at an abort. */
  async until<T>(find: () => T | false | undefined, signal: Signal): Promise<T> {
    for (;;) {
      throwIfAborted(signal);
      const found = find();
      if (found !== false && found !== undefined) return found;
      await this.wait(signal);
    }
  }
}

/** Sleeps, and wakes early at an abort. */
export function pause(ms: number, signal: Signal): Promise<void> {
  return new Condition().wait(signal, ms);
}
