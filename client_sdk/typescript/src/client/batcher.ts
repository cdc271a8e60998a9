/** Combines the queries of one event loop iteration into few requests. */

import { setImmediate } from "node:timers/promises";

const QUERIES_MAX = 1_000;

export class Batcher<Query, Response> {
  readonly #open = new Map<string, { queries: Query[]; response: Promise<Response> }>();

  /**
   * Returns the query's index in its request, and the response. Queries with the same key share a
   * request, which the first one's `send` makes.
   */
  async add(
    key: string,
    query: Query,
    send: (queries: Query[]) => Promise<Response>,
  ): Promise<[number, Response]> {
    let batch = this.#open.get(key);
    if (!batch || batch.queries.length >= QUERIES_MAX) {
      const queries: Query[] = [];
      const response = setImmediate().then(() => {
        if (this.#open.get(key)?.queries === queries) this.#open.delete(key);
        return send(queries);
      });
      batch = { queries, response };
      this.#open.set(key, batch);
    }
    return [batch.queries.push(query) - 1, await batch.response];
  }
}
