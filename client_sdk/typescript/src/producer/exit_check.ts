/** Fails a process that exits with records that were not stored, unless the program knows it. */

/** Describes what an exit would lose. */
type Loss = () => Error;

const losses = new Set<Loss>();

function fail(): void {
  // As for an unhandled rejection. A logger that writes asynchronously would be too late.
  for (const loss of losses) console.error(loss());
  process.exitCode ||= 1;
}

export function setFailsAtExit(loss: Loss, fails: boolean): void {
  if (fails === losses.has(loss)) return;
  if (fails && !losses.size) process.on("exit", fail);
  if (fails) losses.add(loss);
  else losses.delete(loss);
  if (!losses.size) process.off("exit", fail);
}
