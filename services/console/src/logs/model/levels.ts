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
export const LEVELS = schema.levels;

/** `level` is a name from the broker, which gives every known level its usual name. */
export function classOf(level: string): LevelClass {
  const rank = LEVELS.indexOf(level.toLowerCase());
  if (rank < 0) return "other";
  return (
    (["error", "warning", "info"] as const).find((name) => rank >= LEVELS.indexOf(name)) ?? "debug"
  );
}
