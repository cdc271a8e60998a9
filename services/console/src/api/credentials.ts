/**
 * The value of the `Authorization` header. It is kept in the tab's session storage, and a new tab
 * obtains it from the other open tabs, so that following a link needs no second sign-in.
 */

import { Store } from "../store";

type Message =
  { kind: "request" | "signed out" } | { kind: "offer" | "signed in"; authorization: string };

const KEY = "millstream.authorization";
const tabs = new BroadcastChannel(KEY);
const send = (message: Message) => tabs.postMessage(message);

export const authorization = new Store(sessionStorage.getItem(KEY) ?? "");

function keep(value: string): void {
  if (value) sessionStorage.setItem(KEY, value);
  else sessionStorage.removeItem(KEY);
  authorization.set(value);
}

export function signIn(value: string): void {
  keep(value);
  send({ kind: "signed in", authorization: value });
}

/** Stops passing rejected credentials on to new tabs, whose calls would count as failed logins. */
export function withdraw(): void {
  sessionStorage.removeItem(KEY);
}

/** Signs out all tabs. */
export function signOut(): void {
  keep("");
  send({ kind: "signed out" });
}

export function bearer(token: string): string {
  return `Bearer ${token.trim()}`;
}

export function basic(user: string, password: string): string {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  return `Basic ${btoa(String.fromCharCode(...bytes))}`;
}

tabs.onmessage = ({ data }: MessageEvent<Message>) => {
  const own = sessionStorage.getItem(KEY);
  if (data.kind === "signed out") keep("");
  else if (data.kind === "signed in" || (data.kind === "offer" && !own)) keep(data.authorization);
  else if (data.kind === "request" && own) send({ kind: "offer", authorization: own });
};
if (!authorization.get()) send({ kind: "request" });
