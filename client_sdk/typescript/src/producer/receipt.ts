/** The promise that `send` returns, which knows whether the program has handled it. */

import { asError } from "../client/error.js";
import type { UnreportedFailures } from "./unreported_failures.js";

/** `await`, `catch`, `finally` and `Promise.all` all call `then` on a subclass of `Promise`. */
export class Receipt<T> extends Promise<T> {
  readonly resolve: (result: T) => void;
  readonly #reject: (error: unknown) => void;
  readonly #failures: UnreportedFailures;
  #handled = false;
  #failed = false;
  #withdraw: (() => void) | undefined;

  // Derived promises are ordinary ones, so Node reports their unhandled rejections.
  static override get [Symbol.species]() {
    return Promise;
  }

  constructor(failures: UnreportedFailures) {
    let settle!: [(result: T) => void, (error: unknown) => void];
    super((...functions) => {
      settle = functions;
    });
    [this.resolve, this.#reject] = settle;
    this.#failures = failures;
  }

  // biome-ignore lint/suspicious/noThenProperty: this class is a promise.
  override then<Fulfilled = T, Rejected = never>(
    onFulfilled?: ((result: T) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((error: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    this.#handled = true;
    this.#withdraw?.();
    this.#withdraw = undefined;
    return super.then(onFulfilled, onRejected);
  }

  reject(error: unknown): void {
    if (this.#failed) return;
    this.#failed = true;
    if (!this.#handled) {
      // An unhandled rejection would end the process, and lose the other buffered records.
      super.then(undefined, () => {});
      this.#withdraw = this.#failures.add(asError(error));
    }
    this.#reject(error);
  }
}
