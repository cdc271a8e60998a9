/** Severity levels, and the five classes in which they are drawn. */

import schema from "./schema.json";

/** From the bottom of a histogram's bar to its top. `term` is the query for the class. */
export const CLASSES = [
  { name: "error", term: "level>=error" },
  { name: "warning", term: "level=warning" },
  { name: "info", term: "level>=info level<warning" },
  { name: "debug", term: "level<=debug" },
  { name: "other", term: "NOT level>=trace" },
] as const;

export type LevelClass = (typeof CLASSES)[number]["name"];

/** The usual name of each level, from the lowest to the highest. */
export const LEVELS = schema.levels.map(([name = ""]) => name);

// OpenTelemetry divides each level into four, such as ERROR, ERROR2, ERROR3 and ERROR4.
const RANKS = new Map(
  schema.levels.flatMap((names, rank) =>
    names.flatMap((name) => ["", "2", "3", "4"].map((step) => [name + step, rank] as const)),
  ),
);

/** Returns the usual name of a level in upper case. Other names are returned unchanged. */
export function usualName(level: string): string {
  return LEVELS[RANKS.get(level.toLowerCase()) ?? -1]?.toUpperCase() ?? level;
}

export function classOf(level: string): LevelClass {
  const rank = RANKS.get(level.toLowerCase());
  if (rank === undefined) return "other";
  return (
    (["error", "warning", "info"] as const).find((name) => rank >= LEVELS.indexOf(name)) ?? "debug"
  );
}
