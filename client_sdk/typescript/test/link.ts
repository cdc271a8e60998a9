/** A TCP relay in front of a fake broker, whose connections a test can stall or reset. */

import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import type { TestContext } from "node:test";

export class Link {
  connections = 0;
  downloadedBytes = 0;
  readonly #clients = new Set<Socket>();
  readonly #server = createServer((client) => this.#relay(client));

  private constructor(private readonly port: number) {}

  static async start(context: TestContext, port: number): Promise<Link> {
    const link = new Link(port);
    await once(link.#server.listen(0, "127.0.0.1"), "listening");
    context.after(() => {
      link.reset();
      link.#server.close();
    });
    return link;
  }

  get options() {
    return { bootstrapServers: `127.0.0.1:${(this.#server.address() as AddressInfo).port}` };
  }

  /** Stops passing on what clients send on the connections that exist now. */
  holdUploads(): void {
    for (const client of this.#clients) client.pause();
  }

  release(): void {
    for (const client of this.#clients) client.resume();
  }

  reset(): void {
    for (const client of this.#clients) client.resetAndDestroy();
    this.#clients.clear();
  }

  #relay(client: Socket): void {
    const broker = connect(this.port, "127.0.0.1");
    this.connections++;
    this.#clients.add(client);
    for (const [from, to] of [
      [client, broker],
      [broker, client],
    ] as const) {
      from.setNoDelay();
      from.on("data", (data) => to.write(data));
      from.on("error", () => to.destroy());
      from.on("close", () => to.destroy());
    }
    client.on("close", () => this.#clients.delete(client));
    broker.on("data", (data) => {
      this.downloadedBytes += data.length;
    });
  }
}
