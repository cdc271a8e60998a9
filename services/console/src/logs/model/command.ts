/** A search as a command for the terminal. */

import { shellWord } from "../../text/escapes";
import { withUtc } from "../../text/times";
import type { Spec } from "./spec";
import { listsPatterns, type View } from "./view";

/** Returns the name and the options of the command that prints what a tab shows. */
export function tabWords(view: View, newSince: string, intervalMs: number | undefined): string[] {
  const { tab, groupBy, statistic, top } = view;
  if (tab === "lines") return ["search"];
  if (listsPatterns(view)) {
    return [
      "patterns",
      ...(tab === "problems" ? ["--problems"] : []),
      ...(view.onlyNew && newSince ? ["--new-since", withUtc(newSince)] : []),
    ];
  }
  const every = intervalMs && (intervalMs % 1000 ? `${intervalMs}ms` : `${intervalMs / 1000}s`);
  const options = [
    ...(statistic ? ["--stats", statistic] : []),
    ...(groupBy.length ? ["--count-by", groupBy.join(","), "--top", String(top)] : []),
    ...(groupBy.length && statistic ? ["--top-by", statistic] : []),
    ...(every && !view.asTable ? ["--every", every] : []),
  ];
  return ["search", ...(options.length ? options : ["--count"])];
}

/** `start` begins with the command's name, and `address` is the URL of the console. */
export function command(start: readonly string[], spec: Spec, address: URL): string {
  const isSecure = address.protocol === "https:";
  const server = `${address.hostname}:${address.port || (isSecure ? 443 : 80)}`;
  const words = [
    ...["millstream", ...start, "-b", server],
    ...(isSecure ? ["-X", "security.protocol=SSL"] : []),
    ...(spec.since && start[0] !== "tail" ? ["--since", withUtc(spec.since)] : []),
    ...(spec.until ? ["--until", withUtc(spec.until)] : []),
  ];
  const operands = [spec.topics.join(","), spec.query].filter(Boolean);
  if (operands.some((operand) => operand.startsWith("-"))) words.push("--");
  return [...words, ...operands].map(shellWord).join(" ");
}
