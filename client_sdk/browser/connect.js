// Calls a node from a web page, by the Connect protocol with JSON. `options` are those of fetch,
// plus `token`: an API token or a JWT.

const PREFIX_BYTES = 5;
const END_OF_STREAM = 2;

/** A call that the node refused; `reason` and `metadata` are explained in errors.proto. */
export class CallError extends Error {
  constructor({ code, message, details = [] }) {
    super(message);
    const info = details.find((detail) => detail.type === "google.rpc.ErrorInfo")?.debug;
    this.code = code;
    this.reason = info?.reason;
    this.metadata = info?.metadata ?? {};
  }
}

/** The response of a unary method, such as "BrokerService/Publish". */
export async function call(node, method, request, options = {}) {
  const response = await post(node, method, "application/json", JSON.stringify(request), options);
  return response.json();
}

/** The responses of a method that streams, such as "BrokerService/Subscribe". */
export async function* stream(node, method, request, options = {}) {
  const message = new TextEncoder().encode(JSON.stringify(request));
  const body = joined(new Uint8Array(PREFIX_BYTES), message);
  new DataView(body.buffer).setUint32(1, message.length);
  const response = await post(node, method, "application/connect+json", body, options);
  const reader = response.body.getReader();
  let unread = new Uint8Array();

  async function take(size) {
    while (unread.length < size) {
      const { done, value } = await reader.read();
      if (done) throw new CallError({ code: "unavailable", message: "the stream was cut off" });
      unread = joined(unread, value);
    }
    const taken = unread.slice(0, size);
    unread = unread.subarray(size);
    return taken;
  }

  try {
    for (;;) {
      const prefix = new DataView((await take(PREFIX_BYTES)).buffer);
      const content = JSON.parse(new TextDecoder().decode(await take(prefix.getUint32(1))));
      if (prefix.getUint8(0) & END_OF_STREAM) {
        if (content.error) throw new CallError(content.error);
        return;
      }
      yield content;
    }
  } finally {
    await reader.cancel(); // a caller that leaves its loop ends the call on the node too
  }
}

async function post(node, method, contentType, body, { token, ...options }) {
  const { protocol, hostname } = new URL(node);
  if (token && protocol !== "https:" && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname)) {
    throw new CallError({ code: "invalid_argument", message: `a token for ${hostname} needs https` });
  }
  const login = token ? { authorization: `Bearer ${token}` } : {};
  const response = await fetch(new URL(`/millstream.v1.${method}`, node), {
    // Over TLS the node needs the browser's certificate.
    credentials: node.startsWith("https:") ? "include" : "omit",
    ...options,
    method: "POST",
    headers: { ...options.headers, ...login, "content-type": contentType },
    body,
  });
  if (!response.ok) throw new CallError(await response.json());
  return response;
}

function joined(first, second) {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}
