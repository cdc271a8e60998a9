/** Selects each request once, although a service may report it in both a span and a line. */

import { quoted } from "../../logs/model/query";

/** The fields by which `requestFilter` needs the lines with a route to be counted. */
export const SOURCE_FIELDS = ["service", "span_kind"];

/**
 * Returns the condition for the server spans of the services that have any, and for the log lines
 * of the other services. It names only the services with both, because a query has few terms.
 */
export function requestFilter(sources: readonly { values: string[] }[]): string {
  const servicesWith = (kind: string) =>
    sources.flatMap(({ values: [service = "", own] }) => (own === kind ? service : []));
  // A count ignores the letter case of values.
  const logging = servicesWith("").map((service) => service.toLowerCase());
  if (logging.length === sources.length) return "";
  const traced = servicesWith("server").filter((service) =>
    logging.includes(service.toLowerCase()),
  );
  const excluded = ["span_kind=*", ...traced.map((service) => `service===${quoted(service)}`)];
  return `span_kind===server OR NOT (${excluded.join(" OR ")})`;
}
