/**
 * The page and its state, which live in the URL's fragment, as in `#/topics/orders?tab=settings`.
 * Browsers do not send a fragment to servers, so queries stay out of the logs of proxies.
 */

import { Store, useStore } from "./store";

export interface Route {
  /** Empty for the first page that the user may see. */
  page: string;
  /** The topic or group that the page shows, or an empty string. */
  name: string;
  params: URLSearchParams;
}

/** An empty or undefined value removes the parameter. */
export type Params = Record<string, string | undefined>;

function parse(fragment: string): Route {
  const [, page = "", name = "", query = ""] =
    /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/.exec(fragment) ?? [];
  // Unlike decodeURIComponent, URLSearchParams accepts a link that was cut off inside an escape.
  const decoded = new URLSearchParams(`name=${name}`).get("name") ?? "";
  return { page, name: decoded, params: new URLSearchParams(query) };
}

/** Chat programs end a link at a parenthesis, or take `*` for emphasis. */
function encode(text: string): string {
  return encodeURIComponent(text)
    .replace(/[!'()*~]|\.$/g, (one) => `%${one.charCodeAt(0).toString(16).toUpperCase()}`)
    .replaceAll("%3A", ":");
}

export function href(page: string, name = "", params: Params = {}): string {
  const pairs = Object.entries(params).flatMap(([key, value]) =>
    value ? [`${key}=${encode(value)}`] : [],
  );
  return `#/${page}${name && `/${encode(name)}`}${pairs.length ? `?${pairs.join("&")}` : ""}`;
}

const route = new Store(parse(location.hash));
addEventListener("hashchange", () => route.set(parse(location.hash)));

export function useRoute(): Route {
  return useStore(route);
}

export function navigate(to: string, { replace = false } = {}): void {
  if (to === location.hash) return;
  history[replace ? "replaceState" : "pushState"](null, "", to);
  route.set(parse(to));
}

/** Returns the address of the current page with some parameters changed. */
export function hrefWith(changes: Params): string {
  const { page, name, params } = route.get();
  return href(page, name, { ...Object.fromEntries(params), ...changes });
}

/** Changes parameters without adding an entry to the browser's history. */
export function setParams(changes: Params): void {
  navigate(hrefWith(changes), { replace: true });
}

/** Returns a complete URL for a fragment. */
export function absolute(fragment: string): string {
  return new URL(fragment, location.href).href;
}
