/** Loads certificates when a client is made, so that a mistake in them is told at once. */

import { createSecureContext, type SecureContext } from "node:tls";
import { MillstreamError } from "./error.js";
import type { TlsOptions } from "./options.js";
import { checked, type Rule } from "./validation.js";

const PEM: Rule = [
  "the contents of a PEM file, not its name",
  (value) => String(value).includes("-----BEGIN "),
];

export function secureContextOf(options: TlsOptions): SecureContext {
  const tls = checked("INVALID_CONFIG", "tls", options, { ca: PEM, cert: PEM, key: PEM });
  if (!tls.cert !== !tls.key) {
    throw new MillstreamError("INVALID_CONFIG", "tls must have both cert and key, or neither");
  }
  try {
    return createSecureContext(tls);
  } catch (cause) {
    throw new MillstreamError("INVALID_CONFIG", `tls cannot be used: ${cause}`, { cause });
  }
}
