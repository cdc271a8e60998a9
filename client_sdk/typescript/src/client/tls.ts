/** Loads certificates when a client is made, so that a mistake in them is told at once. */

import { createSecureContext, type SecureContext } from "node:tls";
import { MillstreamError } from "./error.js";
import type { TlsOptions } from "./options.js";
import { checked, type Rule } from "./validation.js";

const PEM: Rule = [
  "the contents of a PEM file, not its name",
  (value) => String(value).includes("-----BEGIN "),
];
// The markers of PKCS #8 and of OpenSSL's traditional format.
const ENCRYPTED = /BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED/;

export function secureContextOf(options: TlsOptions): SecureContext {
  const tls = checked("INVALID_CONFIG", "tls", options, { ca: PEM, cert: PEM, key: PEM });
  if (!tls.cert !== !tls.key) {
    throw new MillstreamError("INVALID_CONFIG", "tls must have both cert and key, or neither");
  }
  try {
    // A trusted CA need not be a root.
    return createSecureContext({ ...tls, allowPartialTrustChain: true });
  } catch (cause) {
    if (ENCRYPTED.test(String(tls.key))) {
      throw new MillstreamError(
        "INVALID_CONFIG",
        "tls.key is encrypted, and keys with a passphrase are not supported: " +
          "decrypt it with `openssl pkey -in KEY -out NEW_KEY`",
        { cause },
      );
    }
    throw new MillstreamError("INVALID_CONFIG", `tls cannot be used: ${cause}`, { cause });
  }
}
